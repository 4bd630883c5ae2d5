"""Validators and generators, with their default settings, on what `schema export --public` writes."""

import json
import re
import subprocess
import sys
from pathlib import Path

# Fails for a schema that Ajv refuses or warns of, and for one that allows more than a `u32` holds.
AJV = """
import Ajv from "ajv/dist/2020.js";
import { readFileSync, readdirSync } from "node:fs";

const fail = (message) => { throw new Error(message); };
const compile = (file) => new Ajv({ logger: { log: fail, warn: fail, error: fail } })
  .compile(JSON.parse(readFileSync(`api/types/${file}`)));
readdirSync("api/types").forEach(compile);

const [file, field] = process.argv.slice(2);
const allows = (number) => compile(file)({ [field]: number });
if (!allows(2 ** 32 - 1) || allows(2 ** 32)) fail(`${field} has other bounds than a u32`);
"""

# For each program, a schema whose only required field, if any, is this `u32`.
U32_FIELDS = {"jobs": ["JobsTakeArgs.json", "seconds"], "traitwire": ["KvRangeArgs.json", "limit"]}


def run(directory: Path, *command: str) -> str:
    """Returns all that a command prints, and fails with that if the command does."""
    ran = subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    assert ran.returncode == 0, f"{command}: {ran.stdout}"
    return ran.stdout


def check_ajv(program: str, work: Path) -> None:
    (work / "ajv.mjs").write_text(AJV)
    run(work, "node", "ajv.mjs", *U32_FIELDS[program])


def check_redocly(work: Path) -> None:
    for document in ["openapi.json", "openapi-3.1.json"]:
        report = run(work, "redocly", "lint", f"api/{document}")
        assert "no-unused-components" not in report, report


def check_quicktype(work: Path) -> None:
    """Each struct that a schema contains has its own name in TypeScript."""
    for file in sorted((work / "api/types").iterdir()):
        definitions = json.loads(file.read_text()).get("$defs", {})
        structs = {name for name, schema in definitions.items() if "properties" in schema}
        if not structs:
            continue
        code = run(work, "quicktype", "--src-lang", "schema", "--lang", "ts", "--just-types", str(file))
        declared = set(re.findall(r"export (?:interface|type|enum) (\w+)", code))
        assert structs <= declared, f"{file.name}: {structs - declared} are not among {declared}"


def check_datamodel_code_generator(work: Path) -> None:
    run(work, "datamodel-codegen", "--input", "api/openapi.json", "--input-file-type", "openapi", "--output", "models.py")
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
