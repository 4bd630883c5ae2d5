# Sending calls to the nodes: blocking, and with asyncio.


@dataclass(frozen=True)
class _Transport:
    cluster: _Cluster
    pool: _Pool[httpx.Client]
    turns: threading.Semaphore

    def call(self, method: _Method[_Reply], messages: Iterable[object], options: _Options) -> _Reply:
        call = _SingleCall(self.cluster, method, options)
        for message in messages:
            call.add_message(message)
        if not self.turns.acquire(timeout=call.deadline.wait_time()):
            raise call.no_turn()
        try:
            return self.send(call)
        finally:
            self.turns.release()

    def send(self, call: _SingleCall[_Reply]) -> _Reply:
        while True:
            request = call.request()
            try:
                with self.pool.lend() as http, http.stream(**request) as response:
                    for chunk in response.iter_bytes():
                        call.receive(chunk)
                return call.reply(response)
            except (RpcError, httpx.RequestError) as cause:
                pause = call.pause_after(cause)
            time.sleep(pause)

    def stream(
        self, method: _Method[_Reply], messages: Iterable[object], options: _Options
    ) -> Generator[_Reply, None, None]:
        call = _StreamCall(self.cluster, method, options)
        for message in messages:
            call.add_message(message)
        while True:
            request = call.request()
            try:
                with self.pool.lend() as http, http.stream(**request) as response:
                    call.begin_body()
                    for chunk in response.iter_bytes():
                        yield from call.items(response, chunk)
                        if call.is_complete:
                            return
                raise call.early_end(response)
            except (RpcError, httpx.RequestError) as cause:
                pause = call.pause_after(cause)
            time.sleep(pause)


_Messages: TypeAlias = Iterable[object] | AsyncIterable[object]


async def _add_messages(call: _Call[Any], messages: _Messages) -> None:
    if isinstance(messages, AsyncIterable):
        async for message in messages:
            call.add_message(message)
    else:
        for message in messages:
            call.add_message(message)


@dataclass(frozen=True)
class _AsyncTransport:
    cluster: _Cluster
    pool: _Pool[httpx.AsyncClient]
    turns: asyncio.Semaphore

    async def call(self, method: _Method[_Reply], messages: _Messages, options: _Options) -> _Reply:
        call = _SingleCall(self.cluster, method, options)
        await _add_messages(call, messages)
        try:
            await asyncio.wait_for(self.turns.acquire(), call.deadline.wait_time())
        except asyncio.exceptions.TimeoutError:
            raise call.no_turn() from None
        try:
            return await self.send(call)
        finally:
            self.turns.release()

    async def send(self, call: _SingleCall[_Reply]) -> _Reply:
        while True:
            request = call.request()
            try:
                with self.pool.lend() as http:
                    async with http.stream(**request) as response:
                        async for chunk in response.aiter_bytes():
                            call.receive(chunk)
                return call.reply(response)
            except (RpcError, httpx.RequestError) as cause:
                pause = call.pause_after(cause)
            await asyncio.sleep(pause)

    async def stream(
        self, method: _Method[_Reply], messages: _Messages, options: _Options
    ) -> AsyncGenerator[_Reply, None]:
        call = _StreamCall(self.cluster, method, options)
        await _add_messages(call, messages)
        while True:
            request = call.request()
            try:
                with self.pool.lend() as http:
                    async with http.stream(**request) as response:
                        call.begin_body()
                        async for chunk in response.aiter_bytes():
                            for item in call.items(response, chunk):
                                yield item
                            if call.is_complete:
                                return
                raise call.early_end(response)
            except (RpcError, httpx.RequestError) as cause:
                pause = call.pause_after(cause)
            await asyncio.sleep(pause)
