import { InvalidArgumentError } from "./errors.ts";

/** Reads a file of the settings, in Node or Deno. */
export function readTextFile(path: string): string {
  try {
    return process.getBuiltinModule("node:fs").readFileSync(path, "utf8");
  } catch (cause) {
    throw new InvalidArgumentError(`The file ${path} cannot be read: ${(cause as Error).message}`, { cause });
  }
}

/** Returns a path that names the same file after `process.chdir`. */
export function toAbsolutePath(path: string): string {
  return process.getBuiltinModule("node:path").resolve(path);
}
