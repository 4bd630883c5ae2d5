# One call across its attempts: its key, its deadline, and whether it may be sent again. Nothing here waits, so the
# blocking client and the async one decide alike.

# The default of `attempt_timeout` for a method without a timeout.
_ATTEMPT_TIME = 5.0
# The pause before a retry is random, from half its bound to the bound, which doubles from one value to the other.
_BACKOFF_MIN = 0.025
_BACKOFF_MAX = 1.0
# Part of the lifetime of an automatic key, for copies that a proxy or a stalled node delivers late.
_KEY_MARGIN = 240.0
# How long a stream tries to resume after its connection has broken.
_RESUME_TIME = 60.0
# A connection counts as broken when this many heartbeats are missing.
_MISSED_HEARTBEATS_MAX = 3
# The shortest and the longest wait. A socket does not wait at all for 0, and some systems take at most 24 days.
_WAIT_MIN = 0.001
_WAIT_MAX = 2_000_000.0
# A retry is logged as a warning once a call has failed for longer than an election takes, and then only now and then.
_FIRST_WARNING_TIME = 3.0
_WARNING_INTERVAL = 15.0


class _Deadline:
    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self._date = time.time()
        self._ticks = time.monotonic()

    def elapsed(self) -> float:
        # One clock can be set back and the other stops in sleep, so the faster one counts.
        return max(time.time() - self._date, time.monotonic() - self._ticks)

    def left(self) -> float:
        return self.seconds - self.elapsed()

    def wait_time(self) -> float:
        return min(max(self.left(), _WAIT_MIN), _WAIT_MAX)

    def expire_in(self, seconds: float) -> None:
        self.seconds = self.elapsed() + seconds


class _Timeouts(Mapping[str, float]):
    """httpx has a timeout for each step of a request. This gives each the time that is left when it begins."""

    _STEPS = ("pool", "connect", "write", "read")

    def __init__(self, deadline: _Deadline) -> None:
        self._deadline = deadline

    def __getitem__(self, step: str) -> float:
        return self._deadline.wait_time()

    def __iter__(self) -> Iterator[str]:
        return iter(self._STEPS)

    def __len__(self) -> int:
        return len(self._STEPS)


class _Call(Generic[_Reply]):
    """What a call with one reply and a stream have in common."""

    def __init__(self, cluster: _Cluster, method: _Method[_Reply], options: _Options, default_time: float) -> None:
        self.cluster = cluster
        self.method = method
        self.deadline = _Deadline(default_time if options.timeout is None else options.timeout)
        self.headers = {"content-type": "application/jsonl" if method.takes_items else "application/json"}
        with _HiddenFrames():
            self.add_headers(cluster.credentials.headers)
            self.add_headers(options.headers)
        if options.idempotency_key is not None:
            self.headers["idempotency-key"] = _text("idempotency_key", options.idempotency_key)
        self.body = _Buffer(method, "no")
        self.executed: Executed = "no"
        self.last_failure = ""
        self.last_cause: Exception | None = None
        self.next_warning: _Deadline | None = None
        self.backoff = _BACKOFF_MIN
        self.patience = self.first_patience()
        # Those whose last handshake was refused.
        self.refusing_nodes: set[int] = set()
        # Says where another cluster has answered, until the client's own does. Dead nodes must not hide that cause.
        self.other_cluster = ""
        self.refusals = _Refusals(cluster.budget, len(cluster.urls))
        # The current attempt.
        self.node = cluster.node
        self.attempt = _Deadline(0)
        self.request: _Secret[dict[str, Any]] = _Secret({})
        self.status = 0
        self.is_replayed = False
        self.retry_after = 0.0
        self.received = _Buffer(method, method.unanswered)

    def add_headers(self, headers: Mapping[str, str] | None) -> None:
        self.headers.update({name.lower(): value for name, value in (headers or {}).items()})

    def add_message(self, message: object) -> None:
        """Adds the arguments, or one item of the caller's stream."""
        self.check()
        self.body.add(_encode(self.method, message) + (b"\n" if self.method.takes_items else b""))

    def check(self) -> None:
        """Raises an error if the call is past its deadline."""
        if not self.deadline.left() > 0:
            cause = f"; the last failure: {self.last_failure}" if self.last_failure else ""
            message = f"no answer within {self.deadline.seconds:g} s{cause}"
            raise RpcError(self.method.name, "deadline_exceeded", message, self.executed) from self.last_cause

    def no_token(self) -> RpcError:
        return RpcError(self.method.name, "deadline_exceeded", "the `token` function has not returned", self.executed)

    def make_request(self, token: _Secret[object], seconds: float, server_seconds: float) -> None:
        """Sets `request` to the arguments for httpx. The client waits `seconds` for the response."""
        self.check()
        self.node = self.refusals.node(self.cluster.node)
        self.retry_after = 0
        self.attempt = _Deadline(min(seconds, self.deadline.left()))
        self.received.data.clear()
        with _HiddenFrames():
            self.request = _Secret(
                {
                    "method": "POST",
                    "url": f"{self.cluster.urls[self.node]}/{self.method.name}",
                    "headers": self.attempt_headers(token.value, min(server_seconds, self.deadline.left())),
                    "content": bytes(self.body.data),
                    "extensions": {"timeout": _Timeouts(self.attempt)},
                }
            )

    def attempt_headers(self, token: object, server_seconds: float) -> dict[bytes, bytes]:
        headers = self.cluster.own_header | self.headers
        if token is not None:
            if not _text("token", token).strip() and "authorization" not in headers:
                raise RpcError(self.method.name, "invalid_argument", "the `token` is empty", self.executed)
            headers.setdefault("authorization", "Bearer " + _text("token", token).strip())
        if "authorization" in headers and not self.cluster.takes_credentials[self.node]:
            host = httpx.URL(self.cluster.urls[self.node]).netloc.decode()
            remedy = "use https://, or `insecure=True` on a network that you trust"
            message = f"credentials are not sent to {host} without TLS: {remedy}"
            raise RpcError(self.method.name, "failed_precondition", message, self.executed)
        if server_seconds < _WAIT_MAX:
            headers["connect-timeout-ms"] = str(max(round(server_seconds * 1_000), 1))
        if self.last_failure and self.refusals.last != "busy":
            # A TCP load balancer picks another node only for a new connection.
            headers["connection"] = "close"
        for name, value in headers.items():
            # httpx reports such a header like a broken connection, which would be retried.
            is_name = re.fullmatch(r"[\w!#$%&'*+.^`|~-]+", name, re.ASCII)
            if not is_name or re.search(r"[\x00-\x1f\x7f]|^ | $", value):
                message = f"the header {name!r} has an invalid character, or a space at an end"
                raise RpcError(self.method.name, "invalid_argument", message, self.executed)
        # A proxy drops an empty header, and each retry would then run.
        if headers.get("idempotency-key") == "":
            raise RpcError(self.method.name, "invalid_argument", "the idempotency key is empty", self.executed)
        # As UTF-8, a key is the same as in other languages.
        return {name.encode(): value.encode() for name, value in headers.items()}

    def begin_response(self, response: httpx.Response) -> None:
        self.status = response.status_code
        self.is_replayed = response.headers.get("idempotent-replayed") == "true"
        self.retry_after = _retry_after(response.headers.get("retry-after", "").strip())
        if self.is_success():
            self.refusals.note_admission()
        self.check_cluster(response.headers.get(_CLUSTER_HEADER, ""))

    def check_cluster(self, cluster_id: str) -> None:
        """Learns the cluster from the first response that names one. Raises an error if another has taken the call."""
        # A server that is no node names no cluster, and a caller that names one itself has chosen.
        if not re.fullmatch("[0-9a-f]{32}", cluster_id) or _CLUSTER_HEADER in self.headers:
            return
        own = self.cluster.keep_to(cluster_id)
        if cluster_id == own:
            self.other_cluster = ""
            return
        self.other_cluster = (
            f"{httpx.URL(self.cluster.urls[self.node]).netloc.decode()} belongs to the cluster {cluster_id}, and the "
            f"client has used the cluster {own}. If its data was replaced on purpose, restart the client"
        )
        # A node refuses with this status, and its error says whether the call has run. Any other answer is to a request
        # that did not name the cluster, such as one of several first calls.
        if self.status != httpx.codes.SERVICE_UNAVAILABLE:
            raise RpcError(self.method.name, "failed_precondition", self.other_cluster, self.method.unanswered)

    def is_success(self) -> bool:
        return httpx.codes.is_success(self.status)

    def receive(self, chunk: bytes) -> None:
        """Takes a part of a response that is not a stream."""
        if self.received.data and self.attempt.left() <= 0:
            raise httpx.ReadTimeout("the reply arrives too slowly")
        self.received.add(chunk)

    def error(self) -> RpcError:
        try:
            body = _decode(self.received.data)
        except httpx.DecodingError:
            body = None
        text = self.received.data[:_QUOTE_BYTES_MAX].decode(errors="replace")
        error = _error_in(self.method, body, self.status, text)
        error.replayed = self.is_replayed
        return error

    def first_patience(self) -> float:
        """How long to wait for a silent node, if the call can go to another one afterwards."""
        return self.cluster.attempt_timeout or self.method.timeout or _ATTEMPT_TIME

    def repeatable_time(self) -> float:
        """For how long after the start of an attempt another one cannot have a second effect."""
        if self.method.read_only or self.method.idempotent:
            return math.inf
        if self.method.keep_keys is None or "idempotency-key" not in self.headers:
            return 0
        # The other half of the key's lifetime is for the way of the last attempt into the log.
        return min(self.method.keep_keys, float(self.headers.get("idempotency-lifetime", math.inf))) / 2

    def record(self, cause: _Failure, code_of_silence: Code) -> RpcError:
        """Notes the failure of an attempt, and returns it as the error of the whole call."""
        is_silent = isinstance(cause, httpx.TimeoutException)
        if isinstance(cause, RpcError):
            error = cause
        elif isinstance(cause, _SetupError):
            error = RpcError(self.method.name, "failed_precondition", str(cause), "no")
        else:
            message = _describe(cause, httpx.URL(self.cluster.urls[self.node]))
            executed: Executed = "no" if _is_unsent(cause) else self.method.unanswered
            error = RpcError(self.method.name, code_of_silence if is_silent else "unavailable", message, executed)
        if self.other_cluster and "the client has used the cluster" not in error.message:
            error.message += f"; {self.other_cluster}"
        if is_silent or error.code == "deadline_exceeded":
            self.patience *= 2
        if _remedy_for_handshake(cause) is None:
            self.refusing_nodes.discard(self.node)
        else:
            self.refusing_nodes.add(self.node)
        # Also if the call's own timeout was short: a client whose calls all are would never leave a silent node.
        if _is_transient(error) or error._refusal is not None:
            self.cluster.leave(self.node)
        self.refusals.note(self.node, error._refusal, self.retry_after)
        if error.executed == "unknown":
            self.executed = "unknown"
        # An attempt that the deadline has cut short says less than the one before it.
        if _is_transient(error):
            self.check()
        self.last_failure = error.message
        self.last_cause = None if cause is error else cause
        error.executed = self.executed
        return error

    def allow_retry(self, error: RpcError) -> bool:
        """Whether to try again. If that relies on the key, the call now ends before the key can expire."""
        if len(self.refusing_nodes) == len(self.cluster.urls):
            return False
        may_do_better = _is_transient(error) or error._refusal is not None
        if error.executed == "no":
            return may_do_better and self.has_url_in_time()
        left = self.repeatable_time() - self.attempt.elapsed()
        # A busy node must not leave an earlier attempt in doubt.
        if left <= 0 or not (may_do_better or error.code == "resource_exhausted"):
            return False
        if left < self.deadline.left():
            self.deadline.expire_in(left)
        return self.has_url_in_time()

    def has_url_in_time(self) -> bool:
        return self.refusals.wait_time() < self.deadline.left()

    def log_retry(self) -> None:
        self.next_warning = self.next_warning or _Deadline(_FIRST_WARNING_TIME)
        level = logging.INFO
        if self.next_warning.left() <= 0:
            level = logging.WARNING
            self.next_warning = _Deadline(_WARNING_INTERVAL)
        _LOG.log(level, "%s is tried again after %r", self.method.name, self.last_failure)

    def pauses(self) -> Iterator[float]:
        """The waits until a URL and the budget allow the next attempt."""
        self.log_retry()
        # The jitter comes on top, or all calls that were refused together would return together.
        pause = self.refusals.wait_time() + random.uniform(self.backoff / 2, self.backoff)
        self.backoff = min(2 * self.backoff, _BACKOFF_MAX)
        while True:
            yield max(min(pause, self.deadline.wait_time()), _WAIT_MIN)
            self.check()
            if self.refusals.may_retry_now():
                return
            pause = random.uniform(_LOOK_INTERVAL / 2, _LOOK_INTERVAL)


class _SingleCall(_Call[_Reply]):
    """A call with one reply."""

    def __init__(self, cluster: _Cluster, method: _Method[_Reply], options: _Options) -> None:
        super().__init__(cluster, method, options, max(cluster.timeout, method.timeout or 0))
        # A call that cannot be repeated has one attempt that counts, which gets all of the method's time.
        self.whole_time = (method.timeout if options.timeout is None else None) or math.inf
        self.has_turn = False
        self.check()
        if method.keep_keys is not None and "idempotency-key" not in self.headers:
            lifetime = math.ceil(min(2 * self.deadline.seconds + _KEY_MARGIN, method.keep_keys))
            self.headers["idempotency-key"] = secrets.token_hex(16)
            self.headers.setdefault("idempotency-lifetime", str(lifetime))

    def begin_attempt(self, token: _Secret[object]) -> None:
        seconds = self.patience if self.patience < self.repeatable_time() else self.whole_time
        self.make_request(token, seconds, seconds)

    def no_turn(self) -> RpcError:
        message = f"other calls have used all of this client's `concurrency` for {self.deadline.seconds:g} s"
        return RpcError(self.method.name, "deadline_exceeded", message, "no")

    def reply(self) -> _Reply:
        # A login page may come as a success.
        if not self.is_success() or re.match(rb"\s*<", self.received.data):
            raise self.error()
        reply: _Reply = _decode(self.received.data)
        return reply

    def pauses_after(self, cause: _Failure) -> Iterator[float]:
        """Returns the pauses before the next attempt, or raises the error of the call."""
        # This is the reply of the command itself, which settles all attempts.
        if isinstance(cause, RpcError) and (cause.replayed or cause._is_settled):
            self.refusals.note_admission()
            raise cause
        error = self.record(cause, "deadline_exceeded")
        if not self.allow_retry(error):
            raise error from self.last_cause
        return self.pauses()


class _StreamCall(_Call[_Reply]):
    """A call whose reply is a stream. If it resumes, it continues after its last item, at the next node."""

    def __init__(self, cluster: _Cluster, method: _Method[_Reply], options: _Options) -> None:
        super().__init__(cluster, method, options, math.inf)
        self.headers["accept"] = "application/jsonl"
        self.silence = _MISSED_HEARTBEATS_MAX * method.heartbeat
        self.has_items = False
        self.is_complete = False
        # Set at the first failure since the stream last worked. This clock stops while the machine sleeps.
        self.outage_end: float | None = None

    @contextmanager
    def counted_in(self, streams: threading.Semaphore) -> Generator[None, None, None]:
        # A stream may never end, so no other one waits for its place.
        if not streams.acquire(blocking=False):
            message = "this client has as many open as its option `streams` allows: close those that you have left"
            raise RpcError(self.method.name, "resource_exhausted", message, "no")
        try:
            yield
        finally:
            streams.release()

    def begin_attempt(self, token: _Secret[object]) -> None:
        seconds = self.patience if self.patience < self.repeatable_time() else math.inf
        self.make_request(token, min(seconds, self.silence), math.inf)

    def begin_response(self, response: httpx.Response) -> None:
        """Sets the time for each further read. The time that the caller takes between them is not silence."""
        super().begin_response(response)
        if self.is_success():
            self.refusals.note_success()
        self.attempt.expire_in(min(self.silence, self.deadline.left()))

    def items(self, chunk: bytes) -> Iterator[_Reply]:
        """The items that a part of the response completes."""
        if not self.is_success():
            self.receive(chunk)
            return
        for line in _lines(self.received, chunk):
            if "end" in line and "error" in line["end"]:
                raise _error_in(self.method, line["end"]["error"], self.status)
            if "end" in line:
                self.is_complete = True
                return
            if self.deadline.left() <= 0:
                raise httpx.ReadTimeout("the time of the stream is over")
            if "id" in line:
                self.headers["last-event-id"] = line["id"]
            # A quiet stream has recovered too, once its connection lasts.
            if "item" in line or self.attempt.elapsed() >= self.method.heartbeat:
                self.outage_end = None
                self.next_warning = None
                self.backoff = _BACKOFF_MIN
                self.patience = self.first_patience()
            if "item" in line:
                self.has_items = True
                yield line["item"]

    def early_end(self) -> _Failure:
        if self.is_success():
            return httpx.ReadError("the connection has ended before the stream")
        return self.error()

    def pauses_after(self, cause: _Failure) -> Iterator[float]:
        """Returns the pauses before the next attempt, or raises the error of the stream."""
        if self.outage_end is None:
            self.outage_end = time.monotonic() + max(self.cluster.timeout, _RESUME_TIME if self.method.resumes else 0)
        error = self.record(cause, "unavailable")
        # The server has the deadline of the whole stream, so no other attempt could meet it.
        is_final = error.code == "deadline_exceeded" or (self.has_items and not self.method.resumes)
        if is_final or not self.allow_retry(error):
            raise error from self.last_cause
        return self.pauses_until(self.outage_end, error)

    def pauses_until(self, end: float, error: RpcError) -> Iterator[float]:
        for pause in self.pauses():
            if time.monotonic() + self.refusals.wait_time() >= end:
                raise error from self.last_cause
            yield pause
