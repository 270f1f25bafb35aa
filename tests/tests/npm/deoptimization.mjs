// V8 discards optimized code that is waiting for the WebAssembly module, and must then resume with the module's result.
// mod.rs starts the server.

import assert from "node:assert/strict";
import { setFlagsFromString } from "node:v8";
import { Rollcall } from "../../../target/npm/rollcall-client/node.js";

setFlagsFromString("--allow-natives-syntax");
const intrinsic = (name) => new Function("it", `return %${name}(it)`);

const client = await Rollcall.connect({ servers: [process.env.SERVER], timeout: 60_000 });
const { sendRequest } = Rollcall.prototype;
/** The module serializes the payload, so `during` runs inside of the call. */
const send = (during = () => {}) => sendRequest.call(client, "GetSequenceNumber", { toJSON: () => (during(), {}) });

intrinsic("PrepareFunctionForOptimization")(sendRequest);
for (let warmUp = 0; warmUp < 3; warmUp++) await send();
intrinsic("OptimizeFunctionOnNextCall")(sendRequest);
await send();
assert.ok(intrinsic("ActiveTierIsTurbofan")(sendRequest));
assert.ok(await send(() => intrinsic("DeoptimizeFunction")(sendRequest)));
assert.ok(!intrinsic("ActiveTierIsTurbofan")(sendRequest));
await client.close();
