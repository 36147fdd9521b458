"""The ways in which a test is repeated. The fixture `at` applies them."""

from collections.abc import Collection

import pytest


def variants(
    *names: str, default: pytest.MarkDecorator | Collection[pytest.MarkDecorator] = ()
) -> pytest.MarkDecorator:
    """Adds extended cases to a test. `default` marks only the case without a variant.

    `rendered` applies the release by `helm template | kubectl apply --server-side`, and checks that a second apply
    changes nothing.
    `metastore` gives the release the chart's name, which shortens the names of all objects.
    `strict` sets `rollout.order=strict`.
    """
    cases = [pytest.param(it, marks=pytest.mark.extended) for it in names]
    return pytest.mark.parametrize("variant", [pytest.param("default", marks=default), *cases])
