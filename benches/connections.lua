-- The load of `benches/figures connections`: `wrk --threads 1 --script connections.lua URL -- SYSTEM OP CALLERS`.
--
-- wrk does not say which connection a request is for, so a caller cannot track versions: each put creates a key.
-- CALLERS is part of the key, so that runs on one cluster do not collide. Gets read keys of the run with CALLERS 0.

local thread

function setup(only_thread)
  thread = only_thread
end

-- The path, the body with a place for the key, and text that only a successful reply contains. etcd takes base64:
-- twelve digits are valid as that, and both values have 64 bytes.
local calls = {
  ["traitwire put"] = { "/put", '{"key":"%s","value":"' .. ("v"):rep(64) .. '","version":0}', '"err":null' },
  ["traitwire get"] = { "/get", '{"key":"%s"}', '"err":null' },
  ["etcd put"] = { "/v3/kv/put", '{"key":"%s","value":"' .. ("dnZ2"):rep(21) .. 'dg=="}', '"revision"' },
  ["etcd get"] = { "/v3/kv/range", '{"key":"%s"}', '"kvs"' },
}
local headers = { ["Content-Type"] = "application/json" }
local path, body, success, is_get
local sent = 0

-- `done` runs in another interpreter, and can read only global variables of the thread.
function init(arguments)
  name, callers, succeeded, failed = arguments[1] .. " " .. arguments[2], tonumber(arguments[3]), 0, 0
  path, body, success = unpack(calls[name])
  is_get = arguments[2] == "get"
end

function request()
  sent = sent + 1
  -- wrk only inspects the first request, so key 1 does not exist.
  local key = is_get and ("%012d"):format(2 + sent % 16) or ("%04d%08d"):format(callers, sent)
  return wrk.format("POST", path, headers, body:format(key))
end

function response(status, _, reply)
  if status == 200 and reply:find(success, 1, true) then
    succeeded = succeeded + 1
  else
    failed = failed + 1
  end
end

-- Prints a row with the field names of `peers kv`.
function done(summary)
  local lost = summary.errors.connect + summary.errors.read + summary.errors.write + summary.errors.timeout
  local rate = thread:get("succeeded") / summary.duration * 1e6
  local row = '{"name":"%s","concurrency":%d,"calls_per_second":%.1f,"errors":%d}'
  print(row:format(thread:get("name"), thread:get("callers"), rate, thread:get("failed") + lost))
end
