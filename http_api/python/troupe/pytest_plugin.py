"""The fixture `troupe_cluster`. pytest finds it through the package's entry point."""

from collections.abc import Generator, Iterator

import pytest

from .testing import Cluster

_HAS_FAILED = pytest.StashKey[bool]()


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "troupe(*arguments): further arguments for the `troupe demo` of troupe_cluster")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    item.stash[_HAS_FAILED] = item.stash.get(_HAS_FAILED, False) or report.failed
    return report


@pytest.fixture
def troupe_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Three fresh nodes that the test may break. If it fails, their logs and slow traces are kept."""
    marker = request.node.get_closest_marker("troupe")
    cluster = Cluster(*marker.args if marker else ())
    yield cluster
    if folder := cluster.close(keep_logs=request.node.stash.get(_HAS_FAILED, False)):
        print(f"The cluster's logs and slow traces are in {folder}")
