// Adds 1 to a counter, exactly once for each key on standard input. See docs/other-languages.md.
package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"
)

var nodes = strings.Split(os.Getenv("NODES"), ",")
var client = http.Client{Timeout: 10 * time.Second}

func send(url string, args []byte, key string) (*http.Response, []byte, error) {
	request, err := http.NewRequest("POST", url, bytes.NewReader(args))
	if err != nil {
		return nil, nil, err
	}
	request.Header.Set("Authorization", "Bearer "+os.Getenv("TOKEN"))
	request.Header.Set("Idempotency-Key", key)
	reply, err := client.Do(request)
	if err != nil {
		return nil, nil, err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	return reply, body, err
}

func call(method string, args []byte, key string) (string, error) {
	for start := time.Now(); time.Since(start) < time.Minute; time.Sleep(200 * time.Millisecond) {
		reply, body, err := send("https://"+nodes[0]+"/"+method, args, key)
		if err != nil {
			log.Print(err)
		} else if reply.StatusCode == 200 {
			return string(body) + " " + reply.Header.Get("Idempotent-Replayed"), nil
		} else if reply.StatusCode < 502 {
			return "", fmt.Errorf("%s", body)
		}
		nodes = append(nodes[1:], nodes[0])
	}
	return "", fmt.Errorf("the outcome of %s is unknown", key)
}

func main() {
	args, _ := json.Marshal(map[string]any{"name": os.Args[1], "by": 1})
	for keys := bufio.NewScanner(os.Stdin); keys.Scan(); {
		reply, err := call("counter.add", args, keys.Text())
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(reply)
	}
}
