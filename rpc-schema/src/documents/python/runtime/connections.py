# Connections, and their certificates.

_Http = TypeVar("_Http", httpx.Client, httpx.AsyncClient)


@dataclass(frozen=True)
class _TlsFiles:
    ca: _Path | None
    cert: _Path | None
    key: _Path | None

    def paths(self) -> list[_Path]:
        return [path for path in (self.ca, self.cert, self.key) if path is not None]

    def load(self, urls: list[str]) -> ssl.SSLContext:
        if self.paths() and not any(url.lower().startswith("https://") for url in urls):
            raise ValueError("`ca`, `cert` and `key` are for TLS: write the URLs with https://")
        if self.key is not None and self.cert is None:
            raise ValueError("`key` is the private key of a client certificate: pass `cert` too")
        for path in self.paths():
            # Unlike the errors of `ssl`, this one names the missing file.
            os.stat(path)
        context = httpx.create_ssl_context() if self.ca is None else ssl.create_default_context(cafile=self.ca)
        if self.cert is not None:
            try:
                context.load_cert_chain(self.cert, self.key)
            except ssl.SSLError as error:
                raise ValueError("`cert` must be a certificate in PEM, and `key` its private key") from error
        return context


class _Pool(Generic[_Http]):
    """Lends each request a client of httpx for itself, unless the caller has passed its `own`.

    A shared one checks all its connections for each waiting request, so that it gets slower the more calls it has.
    """

    def __init__(self, kind: type[_Http], own: _Http | None, files: _TlsFiles, urls: list[str]) -> None:
        if own is not None and files.paths():
            raise ValueError("`ca`, `cert` and `key` do not apply to your own `http` client: set its `verify`")
        self._kind: type[_Http] = kind
        self._own: _Http | None = own
        self._tls = files.load(urls) if own is None else True
        self._all: list[_Http] = [] if own is None else [own]
        self._idle: list[_Http] = []
        self._is_closed = False

    @contextmanager
    def lend(self) -> Iterator[_Http]:
        if self._is_closed:
            raise ValueError("this client is closed")
        if self._own is not None:
            yield self._own
            return
        try:
            http = self._idle.pop()
        except IndexError:
            http = self._kind(verify=self._tls)
            self._all.append(http)
        try:
            yield http
        finally:
            self._idle.append(http)

    def shut(self) -> list[_Http]:
        """Returns the clients that must be closed."""
        self._is_closed = True
        return self._all
