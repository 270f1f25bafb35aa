import { dirname } from "node:path";
import type { NextConfig } from "next";

// The style sheet that all examples share is outside of this directory.
const config: NextConfig = { turbopack: { root: dirname(process.cwd()) } };

export default config;
