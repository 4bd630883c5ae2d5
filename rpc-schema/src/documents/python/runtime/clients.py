# The clients.

# The defaults of `timeout` and `concurrency`.
_CALL_TIME = 30.0
_CONCURRENCY = 64


class Client(_Services):
    """All services of a server or a cluster. It makes idempotency keys, retries calls and changes nodes.

    Threads may share a client. Each method also takes `headers`, and a `timeout` for all attempts and all items of a
    stream. A command of a replicated service takes an `idempotency_key` of 1 to 255 bytes: calls with the same key run
    once and get the same reply, also from another process.

    Args:
        urls: The nodes, or a load balancer, as a list or with commas between them.
        token: A bearer token, or a function that returns the current one for each attempt.
        ca: The PEM file of the certificate authority, instead of the usual public ones.
        cert: The PEM file of a client certificate.
        key: The PEM file of its private key.
        headers: Headers of every call.
        timeout: For how many seconds a call is retried. A method's longer timeout extends it.
        attempt_timeout: How long a call that is safe to repeat waits for one node: the method's timeout, or 5 s. It
            doubles each time it runs out, so that a slow call can finish.
        concurrency: How many calls run at once, not counting streams. Others wait for their turn, within their time.
        http: Your own client of httpx, for other settings. It is closed with this one.
    """

    def __init__(
        self,
        urls: str | Sequence[str],
        *,
        token: str | Callable[[], str] | None = None,
        ca: _Path | None = None,
        cert: _Path | None = None,
        key: _Path | None = None,
        headers: Mapping[str, str] | None = None,
        timeout: float = _CALL_TIME,
        attempt_timeout: float | None = None,
        concurrency: int = _CONCURRENCY,
        http: httpx.Client | None = None,
    ) -> None:
        cluster = _Cluster(_checked_urls(urls), token, headers, timeout, attempt_timeout)
        pool = _Pool(httpx.Client, http, _TlsFiles(ca, cert, key), cluster.urls)
        super().__init__(_Transport(cluster, pool, threading.Semaphore(concurrency)))

    def close(self) -> None:
        for http in self._transport.pool.shut():
            http.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class AsyncClient(_AsyncServices):
    """The same as `Client`, for asyncio. A call that is cancelled may still take effect."""

    def __init__(
        self,
        urls: str | Sequence[str],
        *,
        token: str | Callable[[], str] | None = None,
        ca: _Path | None = None,
        cert: _Path | None = None,
        key: _Path | None = None,
        headers: Mapping[str, str] | None = None,
        timeout: float = _CALL_TIME,
        attempt_timeout: float | None = None,
        concurrency: int = _CONCURRENCY,
        http: httpx.AsyncClient | None = None,
    ) -> None:
        cluster = _Cluster(_checked_urls(urls), token, headers, timeout, attempt_timeout)
        pool = _Pool(httpx.AsyncClient, http, _TlsFiles(ca, cert, key), cluster.urls)
        super().__init__(_AsyncTransport(cluster, pool, asyncio.Semaphore(concurrency)))

    async def aclose(self) -> None:
        for http in self._transport.pool.shut():
            await http.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.aclose()
