"""The check with Kubernetes refuses a manifest of which its stand-in for the kubelet would ignore a part."""

from __future__ import annotations

import pytest

from checks.kubernetes.pod import EXAMPLES, unknown_fields


@pytest.mark.parametrize(
    ("line", "fields"),
    [
        ("# lifecycle: none", []),
        ("lifecycle: {preStop: {sleep: {seconds: 5}}}", ["lifecycle"]),
        ("startupProbe: {tcpSocket: {port: client}}", ["startupProbe", "tcpSocket"]),
    ],
)
def test_only_hooks_and_other_probes_are_unknown_in_the_example(line: str, fields: list[str]) -> None:
    manifest = (EXAMPLES / "kubernetes.yaml").read_text()
    assert (
        unknown_fields(manifest.replace("image: hashslot:local", f"image: hashslot:local\n          {line}")) == fields
    )
