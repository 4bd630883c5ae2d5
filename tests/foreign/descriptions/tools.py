"""Validators and generators, with their default settings, on what `schema export --public` writes."""

import json
import re
import subprocess
import sys
from pathlib import Path
from subprocess import PIPE, STDOUT

# Fails for a schema that Ajv refuses or warns of, and for one that allows more than an unsigned integer holds.
AJV = """
import Ajv from "ajv/dist/2020.js";
import { readFileSync, readdirSync } from "node:fs";

const fail = (message) => { throw new Error(message); };
const compile = (file) => new Ajv({ logger: { log: fail, warn: fail, error: fail } })
  .compile(JSON.parse(readFileSync(`api/types/${file}`)));
readdirSync("api/types").forEach(compile);

const [file, field, bits] = process.argv.slice(2);
const allows = (number) => compile(file)({ [field]: number });
// Around 2 ** 64, the numbers of JavaScript are 4,096 apart.
const tooLarge = 2 ** bits + (bits > 53 ? 4096 : 0);
if (!allows(2 ** bits - 1) || allows(tooLarge)) fail(`${field} has other bounds than a u${bits}`);
"""

# For each program, a schema whose only field is an unsigned integer, and the bits of that.
INTEGERS = {"jobs": ["JobsTakeArgs.json", "seconds", "32"], "traitwire": ["KvRenewLeaseArgs.json", "lease", "64"]}


def run(directory: Path, *command: str) -> str:
    """Returns all that a command prints, and fails with that if the command does."""
    ran = subprocess.run(command, cwd=directory, stdout=PIPE, stderr=STDOUT, text=True, check=False)
    assert ran.returncode == 0, f"{command}: {ran.stdout}"
    return ran.stdout


def check_ajv(program: str, work: Path) -> None:
    (work / "ajv.mjs").write_text(AJV)
    run(work, "node", "ajv.mjs", *INTEGERS[program])


def check_redocly(work: Path) -> None:
    report = run(work, "redocly", "lint", "api/openapi.json")
    assert "no-unused-components" not in report, report
    # In this version, only an extension refers to the items of a stream.
    run(work, "redocly", "lint", "api/openapi-3.1.json")


def check_quicktype(work: Path) -> None:
    """Each struct that a schema contains has its own name in TypeScript."""
    for file in sorted((work / "api/types").iterdir()):
        document = json.loads(file.read_text())
        structs = {name for name, schema in document.get("$defs", {}).items() if "properties" in schema}
        # quicktype gives the struct in a reply such as `Option<Job>` or `Vec<Job>` the name of that reply.
        if not structs or "anyOf" in document or "items" in document:
            continue
        options = ["--src-lang", "schema", "--lang", "ts", "--acronym-style", "original", "--just-types"]
        code = run(work, "quicktype", *options, str(file))
        declared = set(re.findall(r"export (?:interface|type|enum) (\w+)", code))
        assert structs <= declared, f"{file.name}: {structs - declared} are not among {declared}"


def check_datamodel_code_generator(work: Path) -> None:
    options = ["--input-file-type", "openapi", "--use-title-as-name", "--output", "models.py"]
    run(work, "datamodel-codegen", "--input", "api/openapi.json", *options)
    assert (work / "models.py").is_file()
    run(work, sys.executable, "-c", "import models; models.RpcCode('unavailable')")


def check(program: str, work: Path) -> None:
    work.mkdir()
    run(work, program, "schema", "export", "--public", "api")
    check_ajv(program, work)
    check_redocly(work)
    check_quicktype(work)
    check_datamodel_code_generator(work)
    print(f"{program}: the tools accept {len(list((work / 'api/types').iterdir()))} schemas and OpenAPI", flush=True)
