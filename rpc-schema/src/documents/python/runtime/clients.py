# The clients.

# The defaults of `timeout`, `concurrency` and `streams`. By default, a node has no more streams than that.
_CALL_TIME = 30.0
_CONCURRENCY = 64
_STREAMS = 4_096


class Client(_Services):
    """All services of a server or a cluster. It makes idempotency keys, retries calls and changes nodes.

    Threads may share a client, and it survives a fork. Each method also takes `headers`, and a `timeout` for all
    attempts and all items of a stream. A command of a replicated service takes an `idempotency_key` of 1 to 255 bytes:
    calls with the same key run once and get the same reply, also from another process.

    Args:
        urls: The nodes, or a load balancer, as a list or with commas between them.
        token: A bearer token, or a function that returns the current one for each attempt.
        ca: The PEM file of the certificate authority, instead of the usual public ones. It may have revocation
            lists. This file and the next two are read again when they change.
        cert: The PEM file of a client certificate.
        key: The PEM file of its private key.
        headers: Headers of every call.
        insecure: Lets the token, or the header `Authorization`, go to another machine without TLS.
        timeout: For how many seconds a call is retried. A method's longer timeout extends it. `None` is no limit.
        attempt_timeout: How long a call that is safe to repeat waits for one node: the method's timeout, or 5 s. It
            doubles each time it runs out, so that a slow call can finish.
        concurrency: How many calls run at once, not counting streams. Others wait for their turn, within their time.
        streams: How many streams may be open. A further one fails.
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
        insecure: bool = False,
        timeout: float | None = _CALL_TIME,
        attempt_timeout: float | None = None,
        concurrency: int = _CONCURRENCY,
        streams: int = _STREAMS,
        http: httpx.Client | None = None,
    ) -> None:
        credentials = _Credentials(token, headers, insecure)
        # A report of an error shows the variables of this frame.
        del token, headers
        cluster = _Cluster(urls, credentials, timeout, attempt_timeout)
        connector = _Connector(httpx.Client, http, _TlsFiles(ca, cert, key), cluster.urls)
        super().__init__(_Transport(cluster, connector, _Limits(concurrency, streams)))

    def close(self) -> None:
        self._transport.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class AsyncClient(_AsyncServices):
    """The same as `Client`, for asyncio. A call that is cancelled may still take effect.

    It may serve several event loops, and its `token` function may be async.
    """

    def __init__(
        self,
        urls: str | Sequence[str],
        *,
        token: str | Callable[[], str | abc.Awaitable[str]] | None = None,
        ca: _Path | None = None,
        cert: _Path | None = None,
        key: _Path | None = None,
        headers: Mapping[str, str] | None = None,
        insecure: bool = False,
        timeout: float | None = _CALL_TIME,
        attempt_timeout: float | None = None,
        concurrency: int = _CONCURRENCY,
        streams: int = _STREAMS,
        http: httpx.AsyncClient | None = None,
    ) -> None:
        credentials = _Credentials(token, headers, insecure)
        # A report of an error shows the variables of this frame.
        del token, headers
        cluster = _Cluster(urls, credentials, timeout, attempt_timeout)
        connector = _Connector(httpx.AsyncClient, http, _TlsFiles(ca, cert, key), cluster.urls)
        super().__init__(_AsyncTransport(cluster, connector, _Limits(concurrency, streams)))

    async def aclose(self) -> None:
        await self._transport.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.aclose()
