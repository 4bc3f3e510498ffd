// Rules for the scripts of the data browser. `.ci/run` installs the tools, and names their folder in NODE_PATH.
import { createRequire } from "node:module";

const require = createRequire(import.meta.url);

export default [require("@eslint/js").configs.recommended, { languageOptions: { globals: require("globals").browser } }];
