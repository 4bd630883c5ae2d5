# Connections. One serves another request only in the same process and event loop, and only after a complete response.

_Http = TypeVar("_Http", httpx.Client, httpx.AsyncClient)


class _Local(Generic[_Value]):
    """A value for each process and event loop. Those of a parent process or a closed loop are dropped unused."""

    def __init__(self, make: Callable[[], _Value]) -> None:
        self._make = make
        self._values: dict[tuple[int, asyncio.AbstractEventLoop | None], _Value] = {}

    def get(self, loop: asyncio.AbstractEventLoop | None = None) -> _Value:
        owner = (os.getpid(), loop)
        if owner in self._values:
            return self._values[owner]
        for other_process, other_loop in list(self._values):
            if other_process != os.getpid() or (other_loop is not None and other_loop.is_closed()):
                self._values.pop((other_process, other_loop), None)
        return self._values.setdefault(owner, self._make())


class _Connector(Generic[_Http]):
    """Makes clients of httpx, unless the caller has passed its `own`."""

    def __init__(self, kind: type[_Http], own: _Http | None, files: _TlsFiles, urls: list[str]) -> None:
        if own is not None and files.paths():
            raise ValueError("`ca`, `cert` and `key` do not apply to your own `http` client: set its `verify`")
        files.check(urls)
        self.own: _Http | None = own
        self.is_closed = False
        self._kind: type[_Http] = kind
        self._tls = _Tls(files) if own is None else None
        # The process whose connections `own` has.
        self._own_process: int | None = None

    def current_tls(self) -> ssl.SSLContext | None:
        return None if self._tls is None else self._tls.current()

    def make(self, tls: ssl.SSLContext | None) -> _Http:
        if self.own is not None:
            self._own_process = self._own_process or os.getpid()
            if self._own_process != os.getpid():
                raise _SetupError("your own `http` client was used in another process: make it after the fork")
            return self.own
        try:
            # The URL of a proxy may have a password.
            with _HiddenFrames():
                return self._kind(verify=tls or True)
        except (builtins.ImportError, ValueError, httpx.InvalidURL) as error:
            raise _SetupError(f"{error}; check HTTP_PROXY, HTTPS_PROXY, ALL_PROXY and NO_PROXY") from error


@dataclass(eq=False)
class _Lease(Generic[_Http]):
    http: _Http
    tls: ssl.SSLContext | None
    is_reusable: bool = False


class _Pool(Generic[_Http]):
    """Lends each request a client of httpx for itself.

    A shared one checks all its connections for each waiting request, so that it gets slower the more calls it has.
    """

    def __init__(self, connector: _Connector[_Http]) -> None:
        self._connector: _Connector[_Http] = connector
        self._open: set[_Lease[_Http]] = set()
        self._idle: list[_Lease[_Http]] = []
        self._retired: list[_Http] = []

    def lend(self) -> _Lease[_Http]:
        if self._connector.is_closed:
            raise ValueError("this client is closed")
        tls = self._connector.current_tls()
        for lease in _drain(self._idle):
            lease.is_reusable = False
            if lease.tls is tls:
                return lease
            # The files have changed, and may revoke the node of this connection.
            self.take_back(lease)
        lease = _Lease(self._connector.make(tls), tls)
        if self._connector.own is None:
            self._open.add(lease)
        return lease

    def take_back(self, lease: _Lease[_Http]) -> None:
        if lease not in self._open:
            return
        if lease.is_reusable:
            self._idle.append(lease)
        else:
            self._open.discard(lease)
            self._retired.append(lease.http)

    def retired(self) -> Iterator[_Http]:
        """The clients that must now be closed."""
        return _drain(self._retired)

    def shut(self) -> None:
        self._connector.is_closed = True
        if self._connector.own is not None:
            self._retired.append(self._connector.own)
        for lease in list(self._open):
            lease.is_reusable = False
            self.take_back(lease)


def _drain(items: list[_Value]) -> Iterator[_Value]:
    """Takes items from a list that threads share."""
    while True:
        try:
            item = items.pop()
        except IndexError:
            return
        yield item
