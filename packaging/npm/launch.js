// Starts one of the native programs, which npm has installed with the optional package for this platform.
"use strict";

const { optionalDependencies } = require("./package.json");

/** Replaces this process with `program`, which thus gets all signals itself, and returns its own exit code. */
module.exports = function launch(program) {
  const path = locate(program);
  process.execve(path, [path, ...process.argv.slice(2)], process.env);
};

function locate(program) {
  const platform = `${process.platform}-${process.arch}`;
  const name = `idemd-server-${platform}`;
  if (!Object.hasOwn(optionalDependencies, name)) {
    fail(`${program} has no build for ${platform}. Use a container, or WSL on Windows.`);
  }
  try {
    return require.resolve(`${name}/bin/${program}`);
  } catch (error) {
    if (error.code !== "MODULE_NOT_FOUND") throw error;
    fail(`${program} is in the optional package ${name}, which is not installed. Install idemd-server again with --include=optional.`);
  }
}

function fail(message) {
  console.error(`idemd-server: ${message}`);
  // The other low codes are verdicts of idemctl and walctl. A shell uses this one for a missing program.
  process.exit(127);
}
