# What a method, a call and a client say about sending. All times are in seconds.

_Reply = TypeVar("_Reply")
_Path: TypeAlias = str | os.PathLike[str]

_LOG = logging.getLogger(__name__)

# In a response, the id of the node's cluster. In a request, the only cluster whose nodes may run it.
_CLUSTER_HEADER = "x-traitwire-cluster"


@dataclass(frozen=True)
class _Method(Generic[_Reply]):
    name: str
    read_only: bool = False
    idempotent: bool = False
    timeout: float | None = None
    # How long idempotency keys are kept. Only commands of replicated services have it.
    keep_keys: float | None = None
    error: type[RpcError] = RpcError
    takes_items: bool = False
    # How the arguments hold bytes in JSON, if all of their fields do that alike.
    bytes_as: Literal["base64", "numbers"] | None = None
    # For a stream: the longest silence, and whether another connection can continue it.
    heartbeat: float = math.inf
    resumes: bool = False

    @property
    def unanswered(self) -> Executed:
        """The outcome of a request that has no answer."""
        return "no" if self.read_only else "unknown"


@dataclass(frozen=True, repr=False)
class _Options:
    timeout: float | None
    headers: Mapping[str, str] | None
    idempotency_key: str | None = None


@dataclass(frozen=True)
class _Limits:
    calls: int
    streams: int


@dataclass(frozen=True, repr=False)
class _Credentials:
    token: str | Callable[[], object] | None
    headers: Mapping[str, str] | None
    is_insecure: bool


class _Cluster:
    def __init__(
        self, urls: str | Sequence[str], credentials: _Credentials, timeout: float | None, attempt_timeout: float | None
    ) -> None:
        self.urls = _checked_urls(urls)
        self.credentials = credentials
        # Whether each URL may get the header `Authorization`.
        self.takes_credentials = [credentials.is_insecure or _is_private(url) for url in self.urls]
        self.timeout = math.inf if timeout is None else timeout
        self.attempt_timeout = attempt_timeout
        # All calls stay with this node until it fails.
        self.node = 0
        self.budget = _Budget()
        # The header with the id of the cluster, once a node has sent it. Another cluster lacks what this one has done.
        self.own_header: dict[str, str] = {}

    def keep_to(self, cluster_id: str) -> str:
        """Returns the id of the client's cluster, which is the first one that any thread has passed."""
        return self.own_header.setdefault(_CLUSTER_HEADER, cluster_id)

    def current_token(self) -> _Secret[object]:
        if callable(self.credentials.token):
            return _Secret(self.credentials.token())
        return _Secret(self.credentials.token)

    def leave(self, node: int) -> None:
        """Moves on from `node`, unless a concurrent call has done so."""
        if self.node == node:
            self.node = (node + 1) % len(self.urls)


def _checked_urls(urls: str | Sequence[str]) -> list[str]:
    listed = urls.split(",") if isinstance(urls, str) else urls
    checked = [url.strip().rstrip("/") for url in listed]
    if not checked:
        raise ValueError("the list of URLs is empty: name at least one node")
    for url in checked:
        if not url.lower().startswith(("http://", "https://")) or re.search("[?#]", url) or not httpx.URL(url).host:
            shown = re.sub(r"^(\w+://)?.*@", r"\1", url)
            raise ValueError(f"{shown!r} is not a valid server URL: write one such as 'http://127.0.0.1:7101'")
    return checked


def _is_private(url: str) -> bool:
    """Whether no other machine can read what is sent to a URL."""
    parsed = httpx.URL(url)
    if parsed.scheme == "https" or parsed.host == "localhost":
        return True
    try:
        return ipaddress.ip_address(parsed.host.removeprefix("::ffff:")).is_loopback
    except ValueError:
        return False


def _text(option: str, value: object) -> str:
    if not isinstance(value, str):
        raise TypeError(f"`{option}` must be a str, not {type(value).__name__}")
    return value
