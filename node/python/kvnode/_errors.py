"""The exceptions of the package. `src/errors.rs` chooses among them."""

from ._records import Absent


class Error(Exception):
    """A call has failed. The client has already retried it, if that could help."""

    may_have_happened: bool = False
    """True if the write may have taken effect, or still may. Otherwise it certainly has no effect."""
    retryable: bool = False
    """True if the same call is safe to repeat, and may succeed later."""
    cause: str | None = None
    """A reason that programs tell apart, such as "DiskFull" or "QuotaReached". The message may change."""


class Refused(Error):
    """A condition does not hold, so nothing was written."""

    key: str
    """The key of the first such condition."""
    current: int | Absent
    """Its present revision."""


class Unavailable(Error):
    """The client cannot connect to the store."""


class Timeout(Error):
    """The store has not answered in time. Nothing was written."""


class OutcomeUnknown(Error):
    """The write may or may not have taken effect."""


class Denied(Error):
    """The user lacks a right, or the store requires a token."""


class Invalid(Error):
    """The request is wrong, or exceeds a limit."""


class NoSpace(Error):
    """A disk is full, a bucket has reached its quota, or the user has too many unfinished uploads."""


class UploadEnded(Error):
    """An upload is no longer there: it was written or discarded, or has expired."""


class Gap(Error):
    """The next changes of a watch or a feed are lost, or the store was restored."""


class Corrupt(Error):
    """No node can read the data."""
