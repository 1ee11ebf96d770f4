// Polls the service's readiness check, so that an outage shows even while no run is active.
import {call} from "./run.js";

const INTERVAL_MS = 1000;
const STALL_MS = 3000;
// The text for each kind of reply. A ready service replies with status 200, and needs none.
const OUTAGES = {refused: "lockDown", notReady: "lockNotReady", database: "databaseDown"};

// Calls onChange() with the key of the text that describes the outage, or with undefined.
export async function watchHealth(onChange) {
  let outage;
  for (;;) {
    if (!document.hidden) {
      // If the lock server is down, the reply that says so takes longer than STALL_MS.
      const timer = setTimeout(() => onChange(outage ?? "stalled"), STALL_MS);
      const reply = await call("readyz");
      clearTimeout(timer);
      outage = reply.httpStatus === 200 ? undefined : (OUTAGES[reply.kind] ?? "serviceDown");
      onChange(outage);
    }
    await new Promise(resolve => setTimeout(resolve, INTERVAL_MS));
  }
}
