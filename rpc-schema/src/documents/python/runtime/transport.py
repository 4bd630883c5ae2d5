# Sending calls to the nodes, and blocking meanwhile.


class _Transport:
    def __init__(self, cluster: _Cluster, connector: _Connector[httpx.Client], limits: _Limits) -> None:
        self.cluster = cluster
        self.pools = _Local(lambda: _Pool(connector))
        self.turns = _Local(lambda: threading.Semaphore(limits.calls))
        self.streams = _Local(lambda: threading.Semaphore(limits.streams))

    def call(self, method: _Method[_Reply], messages: Iterable[object], options: _Options) -> _Reply:
        call = _SingleCall(self.cluster, method, options)
        for message in messages:
            call.add_message(message)
        turns = self.turns.get()
        if not turns.acquire(timeout=call.deadline.wait_time()):
            raise call.no_turn()
        try:
            return self.send(call)
        finally:
            turns.release()

    def send(self, call: _SingleCall[_Reply]) -> _Reply:
        while True:
            call.begin_attempt(self.cluster.current_token())
            try:
                with closing(self.exchange(call)) as chunks:
                    for chunk in chunks:
                        call.receive(chunk)
                return call.reply()
            except _FAILURES as cause:
                pauses = call.pauses_after(cause)
            for pause in pauses:
                time.sleep(pause)

    def stream(
        self, method: _Method[_Reply], messages: Iterable[object], options: _Options
    ) -> Generator[_Reply, None, None]:
        call = _StreamCall(self.cluster, method, options)
        for message in messages:
            call.add_message(message)
        with call.counted_in(self.streams.get()):
            while True:
                call.begin_attempt(self.cluster.current_token())
                try:
                    with closing(self.exchange(call)) as chunks:
                        for chunk in chunks:
                            yield from call.items(chunk)
                            if call.is_complete:
                                return
                    raise call.early_end()
                except _FAILURES as cause:
                    pauses = call.pauses_after(cause)
                for pause in pauses:
                    time.sleep(pause)

    def exchange(self, call: _Call[Any]) -> Generator[bytes, None, None]:
        """Sends the request of an attempt, and yields the body of its response."""
        pool = self.pools.get()
        lease = pool.lend()
        try:
            with _HiddenFrames(), lease.http.stream(**call.request.value) as response:
                call.begin_response(response)
                yield from response.iter_bytes()
            lease.is_reusable = True
        finally:
            pool.take_back(lease)
            for http in pool.retired():
                http.close()

    def close(self) -> None:
        pool = self.pools.get()
        pool.shut()
        for http in pool.retired():
            http.close()
