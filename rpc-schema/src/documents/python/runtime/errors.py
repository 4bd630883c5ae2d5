# Errors, and what they say about another attempt.

Code: TypeAlias = Literal[
    "canceled",
    "unknown",
    "invalid_argument",
    "deadline_exceeded",
    "not_found",
    "already_exists",
    "permission_denied",
    "resource_exhausted",
    "failed_precondition",
    "aborted",
    "out_of_range",
    "unimplemented",
    "internal",
    "unavailable",
    "data_loss",
    "unauthenticated",
]
"""What went wrong, for a program."""

Executed: TypeAlias = Literal["no", "unknown"]
"""Whether a call that failed may have taken effect: `no` is a promise."""

# How much of a proxy's text an error quotes.
_QUOTE_BYTES_MAX = 200

# For responses without an error of Traitwire, such as the pages of a proxy.
_CODES_BY_STATUS: dict[int, Code] = {
    400: "internal",
    401: "unauthenticated",
    403: "permission_denied",
    404: "unimplemented",
    429: "unavailable",
    502: "unavailable",
    503: "unavailable",
    504: "unavailable",
}


class RpcError(Exception):
    """A call that failed. A method with an error type of its own raises a subclass for those errors."""

    def __init__(self, method: str, code: Code, message: str, executed: Executed) -> None:
        super().__init__(method, code, message, executed)
        self.method = method
        """The method that was called, by its name on the wire."""
        self.code: Code = code
        self.message = message
        self.executed: Executed = executed
        """Whether any attempt of the call may have taken effect. A call that only reads never does."""
        self.error: object = None
        """The method's own error, if it has answered with one."""
        self.details: list[Any] = []
        """Further values, without the one about execution."""
        self.status = 0
        """The HTTP status of the response, or 0 if there was none."""
        self.replayed = False
        """Whether this is the stored error of an earlier call or attempt with the same idempotency key."""
        # Whether the command has returned it under the key of its call. It then says what became of all attempts.
        self._is_settled = False
        # `None` for a node's own answer, and where there was none.
        self._refusal: _Refusal | None = None

    def __str__(self) -> str:
        text = f"{self.method}: {self.code}: {self.message}"
        if self.replayed:
            return f"{text} (the stored reply for this idempotency key)"
        if self.executed == "unknown":
            return f"{text} (the call may have taken effect)"
        return text


def _error_in(method: _Method[Any], body: object, status: int, text: str = "") -> RpcError:
    """The error in the JSON of a response, or else the one that its status and its text stand for."""
    if not isinstance(body, dict) or body.get("code") not in typing.get_args(Code):
        return _foreign_error(method, status, text)
    details = list(body["details"]) if isinstance(body.get("details"), list) else []
    statement: dict[str, Any] = {"executed": method.unanswered}
    if details and isinstance(details[0], dict) and details[0].get("executed") in ("no", "unknown"):
        statement = details.pop(0)
    own = [detail["error"] for detail in details if isinstance(detail, dict) and "error" in detail]
    kind = method.error if own else RpcError
    error = kind(method.name, body["code"], str(body.get("message", "")), statement["executed"])
    error.error = own[0] if own else None
    error.details = details
    error.status = status
    error._is_settled = bool(statement.get("settled"))
    return error


def _foreign_error(method: _Method[Any], status: int, text: str) -> RpcError:
    """The error for the answer of a proxy, or of some other server."""
    code = _CODES_BY_STATUS.get(status, "unknown" if status >= httpx.codes.BAD_REQUEST else "failed_precondition")
    quote = "".join(letter if letter.isprintable() else " " for letter in text).strip()
    # The beginning of a web page says nothing.
    message = f"HTTP {status}: {quote}" if quote and not quote.startswith("<") else f"HTTP {status}"
    error = RpcError(method.name, code, message, method.unanswered)
    error.status = status
    error._refusal = _refusal_of(status)
    return error


def _is_transient(error: RpcError) -> bool:
    """Whether another node, or a later attempt, may do better. A proxy can send a `code` of its own."""
    return error.code in ("unavailable", "deadline_exceeded") or error.status in (502, 503, 504)


class _SetupError(Exception):
    """No client of httpx can be made or used."""


# How an attempt fails. With asyncio, httpx lets some errors of TLS through.
_Failure: TypeAlias = RpcError | httpx.RequestError | ssl.SSLError | _SetupError
_FAILURES = (RpcError, httpx.RequestError, ssl.SSLError, _SetupError)

# The handshakes that fail again until someone acts, each with its remedy. Only the text survives the layers of httpx.
# A node sends these alerts before it reads a request, although with TLS 1.3 the client may have sent one by then.
_REFUSED_HANDSHAKES = {
    r"this node is revoked": "give it a new certificate, or take it off the list of URLs",
    r"CERTIFICATE_VERIFY_FAILED": "check the option `ca`, and that the certificate names this host",
    r"_ALERT_(\w*CERTIFICATE|UNKNOWN_CA|ACCESS_DENIED|DECRYPT_ERROR)": "check the options `cert` and `key`",
}


def _remedy_for_handshake(failure: _Failure) -> str | None:
    """`None` unless one side has refused the other."""
    if isinstance(failure, RpcError):
        return None
    for pattern, remedy in _REFUSED_HANDSHAKES.items():
        if re.search(pattern, str(failure)):
            return remedy
    if isinstance(failure, httpx.ConnectError) and re.search("WRONG_VERSION_NUMBER|record layer failure", str(failure)):
        return "this port has no TLS: write the URL with http://"
    return None


def _is_unsent(failure: _Failure) -> bool:
    unconnected = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout, httpx.ProxyError)
    return isinstance(failure, unconnected) or _remedy_for_handshake(failure) is not None


def _describe(failure: _Failure, url: httpx.URL) -> str:
    """Says why a request has no response, and what to check."""
    text = str(failure) or type(failure).__name__
    for cause in _causes(failure):
        # With asyncio, httpx says only that all attempts to connect have failed.
        if isinstance(cause, builtins.ConnectionError) and cause.errno and os.strerror(cause.errno) not in text:
            text += f" ({os.strerror(cause.errno)})"
    remedy = _remedy_for_handshake(failure)
    if remedy is not None:
        text += f"; {remedy}"
    elif _is_unsent(failure) and _has_proxy(url):
        text += f"; the environment names a proxy: check {url.scheme.upper()}_PROXY, ALL_PROXY and NO_PROXY"
    return f"{url.netloc.decode()}: {text}"


def _has_proxy(url: httpx.URL) -> bool:
    proxies = urllib.request.getproxies()
    return (url.scheme in proxies or "all" in proxies) and not urllib.request.proxy_bypass(url.host)
