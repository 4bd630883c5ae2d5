# The files of TLS, which are read again when they change.

# Tags in DER, the encoding of certificates and revocation lists.
_DER_INTEGER = 0x02
_DER_SEQUENCE = 0x30


@dataclass(frozen=True)
class _TlsFiles:
    ca: _Path | None
    cert: _Path | None
    key: _Path | None

    def paths(self) -> list[_Path]:
        return [path for path in (self.ca, self.cert, self.key) if path is not None]

    def check(self, urls: list[str]) -> None:
        # `open` would take `False` for the descriptor of the standard input.
        if any(isinstance(path, int) for path in self.paths()):
            raise TypeError("`ca`, `cert` and `key` are paths of files: the client always checks a node's certificate")
        if self.paths() and not any(url.lower().startswith("https://") for url in urls):
            raise ValueError("`ca`, `cert` and `key` are for TLS: write the URLs with https://")
        if self.key is not None and self.cert is None:
            raise ValueError("`key` is the private key of a client certificate: pass `cert` too")

    def stamp(self) -> list[tuple[int, int, int]]:
        """Changes with the files. Unlike the errors of `ssl`, those of this method name a missing file."""
        return [(file.st_ino, file.st_size, file.st_mtime_ns) for file in map(os.stat, self.paths())]

    def load(self, passphrase: Callable[[], str] | None) -> ssl.SSLContext:
        """Without `passphrase`, OpenSSL asks at the terminal for that of an encrypted key."""
        if self.ca is None:
            context = httpx.create_ssl_context()
        else:
            try:
                context = ssl.create_default_context(cafile=self.ca)
            except ssl.SSLError as error:
                raise ssl.SSLError(error.errno, f"`ca` must be certificates in PEM: {self.ca}") from error
            with open(self.ca, "rb") as file:
                _refuse_revoked(context, _revoked_in(file.read()))
        if self.cert is not None:
            try:
                context.load_cert_chain(self.cert, self.key, passphrase)
            except ssl.SSLError as error:
                raise ValueError("`cert` must be a certificate in PEM, and `key` its private key") from error
        return context


def _no_passphrase() -> str:
    """A call that waited for someone to type one would outlast its timeout, and block an event loop."""
    raise ValueError("`key` is encrypted, and only a new client asks for its passphrase")


class _Tls:
    """The context for the files as they are now. While they cannot be used, as during a copy, the last one stays."""

    def __init__(self, files: _TlsFiles) -> None:
        self._files = files
        self._stamp = files.stamp()
        self._context = files.load(None)
        self._failure = ""

    def current(self) -> ssl.SSLContext:
        try:
            stamp = self._files.stamp()
            if stamp != self._stamp:
                self._context = self._files.load(_no_passphrase)
                self._stamp = stamp
                self._failure = ""
        except (builtins.OSError, ValueError) as error:
            if str(error) != self._failure:
                self._failure = str(error)
                _LOG.warning("the old certificates stay in use: %s", error)
        return self._context


@dataclass(frozen=True)
class _CertificateId:
    issuer: bytes
    serial_number: bytes


def _refuse_revoked(context: ssl.SSLContext, revoked: set[_CertificateId]) -> None:
    """Fails the handshake with a revoked node. OpenSSL's own check would also refuse every CA that has no list."""

    def check(certificate: bytes | None) -> None:
        if certificate is not None and _id_of(certificate) in revoked:
            reason = "[SSL: CERTIFICATE_VERIFY_FAILED] the certificate of this node is revoked"
            raise ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, reason)

    class _Socket(ssl.SSLSocket):
        def do_handshake(self, block: bool = False) -> None:
            super().do_handshake(block)
            check(self.getpeercert(binary_form=True))

    class _Object(ssl.SSLObject):
        def do_handshake(self) -> None:
            super().do_handshake()
            check(self.getpeercert(binary_form=True))

    if revoked:
        context.sslsocket_class = _Socket
        context.sslobject_class = _Object


def _revoked_in(pem: bytes) -> set[_CertificateId]:
    """The entries of the revocation lists in a file that OpenSSL has accepted; see RFC 5280, section 5.1."""
    revoked: set[_CertificateId] = set()
    for text in re.findall(rb"-----BEGIN X509 CRL-----([^-]*)-----END X509 CRL-----", pem):
        sequences = _values(_signed_part(base64.b64decode(text)), _DER_SEQUENCE)
        # The algorithm and the issuer come first. An empty list has no third sequence.
        issuer = sequences[1]
        for entries in sequences[2:]:
            for entry in _values(entries, _DER_SEQUENCE):
                revoked.add(_CertificateId(issuer, _values(entry, _DER_INTEGER)[0]))
    return revoked


def _id_of(certificate: bytes) -> _CertificateId:
    fields = _signed_part(certificate)
    return _CertificateId(_values(fields, _DER_SEQUENCE)[1], _values(fields, _DER_INTEGER)[0])


def _signed_part(der: bytes) -> bytes:
    whole = _values(der, _DER_SEQUENCE)[0]
    return _values(whole, _DER_SEQUENCE)[0]


def _values(der: bytes, tag: int) -> list[bytes]:
    """The contents of the values with this tag, among those that follow each other in `der`."""
    found: list[bytes] = []
    position = 0
    while position + 1 < len(der):
        start = position + 2
        length = der[position + 1]
        # From 128 on, this byte says how many further ones hold the length.
        if length >= 0x80:
            start += length - 0x80
            length = int.from_bytes(der[position + 2 : start], "big")
        if der[position] == tag:
            found.append(der[start : start + length])
        position = start + length
    return found
