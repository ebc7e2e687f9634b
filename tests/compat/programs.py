#!/usr/bin/env python3
"""Programs written against a release keep working with this checkout.

    programs.py BINARY COMMIT        from the project's root

1. The release's own examples and integration tests of the public libraries compile, unchanged, against today's libraries.
2. Every flag that the release's manual names is still in BINARY's help, and every metric is still in the manual, unless the
   changelog names it among the steps of the next upgrade.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

# Library: what its tests need besides it. The paths are those of the releases.
LIBRARIES = {
    "raft": 'bytes = "1"\nsimilar = "3"',
    "node": 'bytes = "1"\ncrc32c = "0.6"\ntempfile = "3"',
    "client": 'bytes = "1"\ntokio = { version = "1", features = ["full", "test-util"] }',
}


def output(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def broken_libraries(commit: str, work: Path) -> list[str]:
    metadata = json.loads(output("cargo", "metadata", "--no-deps", "--format-version", "1"))
    today = {package["name"]: Path(package["manifest_path"]).parent for package in metadata["packages"]}
    archive = subprocess.run(["git", "archive", commit], check=True, capture_output=True).stdout
    subprocess.run(["tar", "-x", "-C", work], input=archive, check=True)
    members = [f"crates/{name}" for name in LIBRARIES]
    (work / "Cargo.toml").write_text(f'[workspace]\nresolver = "3"\nmembers = {json.dumps(members)}\n')
    shutil.copy("Cargo.lock", work)
    for name, others in LIBRARIES.items():
        crate = work / "crates" / name
        # Tests may read the release's files, so all stay; but the code under test must be today's.
        (crate / "src/lib.rs").write_text("")
        used = {
            word.replace("_", "-")
            for folder in ("tests", "examples")
            for file in (crate / folder).rglob("*.rs")
            for word in re.findall(r"\b(quorate_\w+)::", file.read_text())
        }
        ours = "".join(f'{each} = {{ path = "{today[each]}" }}\n' for each in sorted(used & today.keys()))
        one_test = 'autotests = false\n[[test]]\nname = "main"\n' if (crate / "tests/main.rs").exists() else ""
        (crate / "Cargo.toml").write_text(
            f'[package]\nname = "old-{name}"\nedition = "2024"\n{one_test}[dependencies]\n{ours}{others}\n'
        )
    environment = dict(os.environ, CARGO_TARGET_DIR=f"{metadata['target_directory']}/programs", RUSTFLAGS="-A warnings")
    check = ["cargo", "check", "--quiet", "--tests", "--examples", "--package"]
    return [
        name for name in LIBRARIES if subprocess.run([*check, f"old-{name}"], cwd=work, env=environment, check=False).returncode
    ]


def all_help(binary: str, *words: str) -> str:
    text = output(binary, *words, "--help")
    listed = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    children = [word for word in re.findall(r"^  ([a-z][\w-]*)", listed, re.MULTILINE) if word != "help"]
    return text + "".join(all_help(binary, *words, child) for child in children)


def lost_names(binary: str, commit: str) -> tuple[int, list[str]]:
    pages = output("git", "ls-tree", "-r", "--name-only", commit, "docs").split()

    def released(*names: str) -> str:
        """The pages with these names, in whichever folder the release has them."""
        return output("git", "show", *(f"{commit}:{page}" for page in pages if Path(page).name in names))

    flags = set(re.findall(r"`(--[a-z][\w-]+)", released("configuration.md", "cli.md")))
    metrics = set(re.findall(r"`(quorate_\w+)", released("monitoring.md", "metrics.md")))
    manual = "".join(page.read_text() for page in Path("docs").rglob("*.md"))
    lost = flags - set(re.findall(r"--[a-z][\w-]+", all_help(binary))) | metrics - set(re.findall(r"quorate_\w+", manual))
    steps = Path("CHANGELOG.md").read_text().partition("\n### Upgrading")[2].partition("\n### ")[0]
    return len(flags | metrics), sorted(lost - set(re.findall(r"`([\w-]+)", steps)))


def main() -> int:
    binary, commit = sys.argv[1:]
    with tempfile.TemporaryDirectory() as work:
        broken = broken_libraries(commit, Path(work))
    count, lost = lost_names(binary, commit)
    print(
        f"{commit}: programs of {len(broken)} of {len(LIBRARIES)} libraries are broken {broken}; {len(lost)} of {count} names are lost {lost}"
    )
    return 1 if broken or lost else 0


if __name__ == "__main__":
    sys.exit(main())
