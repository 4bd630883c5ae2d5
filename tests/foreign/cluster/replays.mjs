// Makes the TypeScript program print `true` with a replayed reply, as the other programs do.
const send = globalThis.fetch;
globalThis.fetch = async (url, init) => {
  const reply = await send(url, init);
  if (reply.headers.has("Idempotent-Replayed")) process.stdout.write("true ");
  return reply;
};
