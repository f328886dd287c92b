#!/usr/bin/env python3
"""Runs "troupe compose convert" and "troupe check" on a sample of Dokploy's templates.

test/results/compose.md describes the method. The script needs Python 3.11, and starts no container.
"""

import argparse
import random
import re
import shutil
import subprocess
import tempfile
import tomllib
from pathlib import Path

# Fixed values for Dokploy's generators, such as ${domain} and ${password:32}.
GENERATED = {
    "domain": "app.example.org",
    "email": "admin@example.org",
    "username": "admin",
    "uuid": "00000000-0000-4000-8000-000000000000",
    "randomPort": "20000",
    **dict.fromkeys(["password", "base64", "hash", "jwt"], "abcdef0123456789"),
    **dict.fromkeys(["timestamp", "timestamps", "timestampms"], "1800000000"),
}


def expand(value, variables):
    """Replaces generators and template variables. Other references stay."""

    def replace(match):
        name = match[1]
        generator = name.split(":")[0]
        if generator in GENERATED:
            return GENERATED[generator]
        if name in variables:
            return expand(variables[name], {k: v for k, v in variables.items() if k != name})
        return match[0]

    text = str(value).lower() if isinstance(value, bool) else str(value)
    return re.sub(r"\$\{([^}]+)\}", replace, text)


def supply_inputs(template, project):
    """Writes config.env of template.toml to .env, and config.mounts to ../files."""
    settings = tomllib.loads((template / "template.toml").read_text())
    variables, config = settings.get("variables", {}), settings.get("config", {})
    env = config.get("env", [])
    lines = []
    for entry in env if isinstance(env, list) else [env]:
        if isinstance(entry, dict):
            lines += [f"{name}={expand(value, variables)}" for name, value in entry.items()]
        else:
            lines.append(expand(entry, variables))
    (project / ".env").write_text("\n".join(lines) + "\n")
    for mount in config.get("mounts", []):
        name = expand(mount.get("filePath", ""), variables)
        path = (project.parent / "files" / name.lstrip("/")).resolve()
        if name and not name.endswith("/") and path.is_relative_to(project.parent):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(expand(mount.get("content", ""), variables))


def try_template(template, options):
    """Returns why a template fails, or None."""
    with tempfile.TemporaryDirectory() as home:
        project = Path(home, "app").resolve()
        project.mkdir()
        shutil.copy(template / "docker-compose.yml", project)
        if not options.bare:
            try:
                supply_inputs(template, project)
            except (OSError, tomllib.TOMLDecodeError) as error:
                return f"template.toml: {error}"
        output = ""
        for command in ["compose", "convert"], ["check", "-f", "-"]:
            result = subprocess.run([options.troupe.resolve(), *command], input=output, cwd=project,
                                    env={"HOME": home}, capture_output=True, text=True, timeout=300)
            if result.returncode != 0:
                return f"{command[0]}: {result.stderr}{result.stdout}".strip()
            output = result.stdout
    return None


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="a checkout of github.com/Dokploy/templates")
    parser.add_argument("--troupe", type=Path, default="bin/troupe", help="the CLI, with trouped beside it")
    parser.add_argument("--seed", type=int, default=66)
    parser.add_argument("--count", type=int, default=100)
    parser.add_argument("--bare", action="store_true", help="supply nothing from template.toml")
    options = parser.parse_args()

    blueprints = options.directory / "blueprints"
    names = sorted(file.parent.name for file in blueprints.glob("*/docker-compose.yml"))
    if len(names) < options.count:
        parser.error(f"{blueprints} has only {len(names)} templates")
    passed = 0
    for name in sorted(random.Random(options.seed).sample(names, options.count)):
        if cause := try_template(blueprints / name, options):
            print(f"{name}: {cause}".replace("\n", "\n    "), flush=True)
        else:
            passed += 1
    print(f"{passed} of {options.count} pass, drawn from {len(names)} by seed {options.seed}")


if __name__ == "__main__":
    main()
