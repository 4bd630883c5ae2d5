"""The patches of the frozen programs change only a copy, in their order, and none is skipped in silence."""

import subprocess

import pytest
from programs import copy_and_patch


@pytest.fixture
def root(tmp_path):
    # In the gate, the copy is inside this repository.
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    (tmp_path / "frozen").mkdir()
    (tmp_path / "frozen/main.rs").write_text("first\n")
    (tmp_path / "patches").mkdir()
    return tmp_path


def add_patch(root, name, old, new):
    head = "A step of the changelog.\n\ndiff --git a/main.rs b/main.rs\n--- a/main.rs\n+++ b/main.rs\n"
    (root / "patches" / name).write_text(f"{head}@@ -1 +1 @@\n-{old}\n+{new}\n")


def patched(root):
    copy_and_patch(root / "frozen", root / "patches", root / "copy")
    return (root / "copy/main.rs").read_text()


def test_patches_apply_in_their_order_to_a_new_copy(root):
    assert patched(root) == "first\n"
    add_patch(root, "02-later.patch", "second", "third")
    add_patch(root, "01-earlier.patch", "first", "second")
    assert patched(root) == "third\n"
    assert (root / "frozen/main.rs").read_text() == "first\n"


def test_a_patch_that_does_not_apply_is_named(root):
    add_patch(root, "01-stale.patch", "other", "second")
    with pytest.raises(SystemExit, match="01-stale.patch"):
        patched(root)


def test_an_edit_of_the_copy_gives_the_next_patch(root):
    add_patch(root, "01-earlier.patch", "first", "second")
    patched(root)
    (root / "copy/main.rs").write_text("third\n")
    (root / "patches/02-later.patch").write_bytes(subprocess.check_output(["git", "diff"], cwd=root / "copy"))
    assert patched(root) == "third\n"
