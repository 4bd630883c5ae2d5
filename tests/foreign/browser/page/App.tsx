// The page of docs/typescript.md. It replaces the template's file, whose main.tsx renders it in StrictMode.
import { QueryClient, QueryClientProvider, useMutation, useQuery } from "@tanstack/react-query";
import { useEffect, useState } from "react";
import { Client, RpcError } from "./client.ts";

const settings = new URLSearchParams(location.search);
const queryClient = new QueryClient();
const client = new Client(settings.getAll("url"), {
  headers: async () => ({ Authorization: `Bearer ${await currentToken()}` }),
  retryMs: 600_000,
  resumeMs: Number(settings.get("resumeMs")),
  attemptTimeoutMs: Number(settings.get("attemptTimeoutMs")),
});

async function currentToken(): Promise<string> {
  const response = await fetch("/token");
  return response.text();
}

function describe(error: unknown): string {
  return error instanceof RpcError ? `failed: ${error.code}, executed: ${error.executed}` : `failed: ${error}`;
}

function LiveCount() {
  const [text, setText] = useState("connecting");
  const [retries, setRetries] = useState(0);
  useEffect(() => {
    const controller = new AbortController();
    const onReconnect = () => {
      setText("reconnecting");
      setRetries((count) => count + 1);
    };
    const follow = async () => {
      for await (const count of client.jobs.openLive({}, { signal: controller.signal, onReconnect })) {
        setText(String(count));
        queryClient.setQueryData(["open"], count);
      }
    };
    follow().catch((error) => controller.signal.aborted || setText(describe(error)));
    return () => controller.abort();
  }, []);
  return (
    <p>
      <output className="live">{text}</output> after <output className="retries">{retries}</output> retries
    </p>
  );
}

function Jobs() {
  const open = useQuery({ queryKey: ["open"], queryFn: ({ signal }) => client.jobs.open({}, { signal }) });
  const add = useMutation({ mutationFn: client.jobs.add });
  const streams = Number(settings.get("streams"));
  return (
    <main>
      <output className="open">{open.error ? describe(open.error) : String(open.data ?? open.status)}</output>
      <button onClick={() => add.mutate({ task: "print" })}>Add</button>
      <output className="added">{add.error ? describe(add.error) : String(add.data ?? add.status)}</output>
      {Array.from({ length: streams }, (_, index) => <LiveCount key={index} />)}
    </main>
  );
}

export default function App() {
  return (
    <QueryClientProvider client={queryClient}>
      <Jobs />
    </QueryClientProvider>
  );
}
