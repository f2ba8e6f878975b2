// Compiles `src` into `dist`, with the `deno` on the PATH. With `--check` it writes nothing, and fails if they differ.
//
// `dist` is committed, so that an installation from git needs no compiler and runs no script.

import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";

const root = join(import.meta.dirname, "..");
const dist = join(root, "dist");

/** Returns the content of each file of a folder by its name. */
function readFolder(folder) {
  const names = existsSync(folder) ? readdirSync(folder) : [];
  return new Map(names.map((name) => [name, readFileSync(join(folder, name), "utf8")]));
}

/** Deno keeps the extensions of imports, and puts the source's path into declarations. */
function portable(text) {
  return "// Generated from ../src by `just _javascript-client`. Do not edit.\n" +
    text.replace(/^\/\/\/ <amd-module .*\n/m, "").replace(/("\.\/\w+)\.ts"/g, '$1.js"');
}

function compile() {
  const output = mkdtempSync(join(tmpdir(), "trandb-build-"));
  try {
    const sources = readdirSync(join(root, "src")).map((name) => `src/${name}`);
    const flags = ["--quiet", "--declaration", "--outdir", output];
    execFileSync("deno", ["transpile", ...flags, ...sources], { cwd: root, stdio: "inherit" });
    return new Map([...readFolder(join(output, "src"))].map(([name, text]) => [name, portable(text)]));
  } finally {
    rmSync(output, { recursive: true });
  }
}

const [compiled, present] = [compile(), readFolder(dist)];
const names = new Set([...compiled.keys(), ...present.keys()]);
const outdated = [...names].filter((name) => compiled.get(name) !== present.get(name));
if (process.argv.includes("--check")) {
  if (outdated.length > 0) {
    console.error(`dist is outdated (${outdated.join(", ")}): run \`just _javascript-client\`, and commit the result.`);
    process.exitCode = 1;
  }
} else {
  mkdirSync(dist, { recursive: true });
  for (const name of outdated) {
    if (compiled.has(name)) writeFileSync(join(dist, name), compiled.get(name));
    else rmSync(join(dist, name));
  }
}
