# Sending calls to the nodes with asyncio.
#
# Requests run in tasks of their own, and the caller's task only waits for those. So it never loses a cancellation,
# although httpx and `asyncio.wait_for` can, and a second one cannot interrupt the closing of a connection.

# How soon a task that has outlived its cancellation gets another.
_CANCEL_INTERVAL = 0.1

_Messages: TypeAlias = Iterable[object] | AsyncIterable[object]


async def _add_messages(call: _Call[Any], messages: _Messages) -> None:
    if isinstance(messages, AsyncIterable):
        async for message in messages:
            call.add_message(message)
    else:
        for message in messages:
            call.add_message(message)


class _Tasks:
    """The tasks of a client in one event loop."""

    def __init__(self) -> None:
        self._stopping: set[asyncio.Future[Any]] = set()

    @contextmanager
    def running(self, work: abc.Awaitable[_Value]) -> Generator[asyncio.Future[_Value], None, None]:
        """Runs `work` in a task, which is cancelled at the end of the block."""
        task = asyncio.ensure_future(work)
        try:
            yield task
        finally:
            self._stop(task)

    async def stopped(self) -> None:
        if self._stopping:
            await asyncio.wait(self._stopping)

    def _stop(self, task: asyncio.Future[Any]) -> None:
        if task.done():
            self._forget(task)
        elif not task.get_loop().is_closed():
            if task not in self._stopping:
                self._stopping.add(task)
                task.add_done_callback(self._forget)
            task.cancel()
            task.get_loop().call_later(_CANCEL_INTERVAL, self._stop, task)

    def _forget(self, task: asyncio.Future[Any]) -> None:
        self._stopping.discard(task)
        if not task.cancelled():
            # asyncio logs an exception that nobody has asked for.
            task.exception()


class _AsyncTransport:
    def __init__(self, cluster: _Cluster, connector: _Connector[httpx.AsyncClient], limits: _Limits) -> None:
        self.cluster = cluster
        self.pools = _Local(lambda: _Pool(connector))
        self.tasks = _Local(_Tasks)
        self.turns = _Local(lambda: asyncio.Semaphore(limits.calls))
        self.streams = _Local(lambda: threading.Semaphore(limits.streams))

    async def call(self, method: _Method[_Reply], messages: _Messages, options: _Options) -> _Reply:
        call = _SingleCall(self.cluster, method, options)
        await _add_messages(call, messages)
        with self.tasks.get(asyncio.get_running_loop()).running(self.send(call)) as task:
            await asyncio.wait([task], timeout=call.deadline.wait_time())
            if not task.done():
                if not call.has_turn:
                    raise call.no_turn()
                await asyncio.wait([task])
            return task.result()

    async def send(self, call: _SingleCall[_Reply]) -> _Reply:
        async def receive(chunk: bytes) -> None:
            call.receive(chunk)

        async with self.turns.get(asyncio.get_running_loop()):
            call.has_turn = True
            while True:
                call.begin_attempt(await self.current_token(call))
                try:
                    await self.exchange(call, receive)
                    return call.reply()
                except _FAILURES as cause:
                    pauses = call.pauses_after(cause)
                for pause in pauses:
                    await asyncio.sleep(pause)

    async def stream(
        self, method: _Method[_Reply], messages: _Messages, options: _Options
    ) -> AsyncGenerator[_Reply, None]:
        call = _StreamCall(self.cluster, method, options)
        await _add_messages(call, messages)
        tasks = self.tasks.get(asyncio.get_running_loop())
        with call.counted_in(self.streams.get()):
            while True:
                call.begin_attempt(await self.current_token(call))
                chunks = _Chunks()
                try:
                    with tasks.running(self.exchange(call, chunks.put)) as task:
                        task.add_done_callback(chunks.end)
                        while (chunk := await chunks.get()) is not None:
                            for item in call.items(chunk):
                                yield item
                            if call.is_complete:
                                return
                        task.result()
                    raise call.early_end()
                except _FAILURES as cause:
                    pauses = call.pauses_after(cause)
                for pause in pauses:
                    await asyncio.sleep(pause)

    async def current_token(self, call: _Call[Any]) -> _Secret[object]:
        token = self.cluster.current_token()
        if not inspect.isawaitable(token.value):
            return token
        with self.tasks.get(asyncio.get_running_loop()).running(_awaited(token.value)) as task:
            await asyncio.wait([task], timeout=min(call.deadline.wait_time(), self.cluster.timeout))
            if not task.done():
                raise call.no_token()
            return task.result()

    async def exchange(self, call: _Call[Any], receive: Callable[[bytes], abc.Awaitable[None]]) -> None:
        """Sends the request of an attempt, and passes on the body of its response."""
        pool = self.pools.get(asyncio.get_running_loop())
        lease = pool.lend()
        try:
            with _HiddenFrames():
                async with lease.http.stream(**call.request.value) as response:
                    call.begin_response(response)
                    async for chunk in response.aiter_bytes():
                        await receive(chunk)
            lease.is_reusable = True
        finally:
            pool.take_back(lease)
            for http in pool.retired():
                await http.aclose()

    async def close(self) -> None:
        loop = asyncio.get_running_loop()
        pool = self.pools.get(loop)
        pool.shut()
        for http in pool.retired():
            await http.aclose()
        await self.tasks.get(loop).stopped()


async def _awaited(token: abc.Awaitable[object]) -> _Secret[object]:
    return _Secret(await token)


class _Chunks:
    """Passes the body of a stream from the task that reads it to the caller's. Nothing is read ahead."""

    def __init__(self) -> None:
        self._queue: asyncio.Queue[bytes | None] = asyncio.Queue()
        self._is_wanted = asyncio.Event()

    async def put(self, chunk: bytes) -> None:
        self._is_wanted.clear()
        self._queue.put_nowait(chunk)
        await self._is_wanted.wait()

    def end(self, task: object) -> None:
        self._queue.put_nowait(None)

    async def get(self) -> bytes | None:
        """`None` at the end of the body."""
        self._is_wanted.set()
        return await self._queue.get()
