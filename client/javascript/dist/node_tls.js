// Generated from ../src by `just _javascript-client`. Do not edit.
// Node's `fetch` takes no certificates without the package undici. This one is built on `node:https`.
import { InvalidArgumentError } from "./errors.js";
/** Shorter than the time after which the server closes an idle connection. */ const IDLE_TIMEOUT_MS = 30_000;
export function nodeTlsTransport(pem) {
  // No import: a bundler for browsers would look for the modules.
  if (!globalThis.process?.getBuiltinModule) {
    throw new InvalidArgumentError("Certificates in the option tls need Node 20.16 or later, or Deno.");
  }
  const https = process.getBuiltinModule("node:https");
  const agent = new https.Agent({
    keepAlive: true,
    timeout: IDLE_TIMEOUT_MS,
    secureContext: secureContext(pem)
  });
  const fetch = (url, { method, headers, body, signal })=>new Promise((resolve, reject)=>{
      const options = {
        agent,
        method,
        headers: headers,
        signal: signal ?? undefined
      };
      const request = https.request(url, options, (message)=>{
        try {
          const { statusCode: status, headersDistinct } = message;
          const headers = new Headers();
          for (const [name, values = []] of Object.entries(headersDistinct))headers.set(name, values.join(", "));
          const hasBody = method !== "HEAD" && status !== 204 && status !== 304;
          if (!hasBody) message.resume();
          resolve(new Response(hasBody ? ReadableStream.from(message) : null, {
            status,
            headers
          }));
        } catch (error) {
          request.destroy();
          reject(error);
        }
      });
      request.on("error", reject).end(body ?? undefined);
    });
  return {
    fetch,
    mayResend: false,
    close: ()=>agent.destroy()
  };
}
function secureContext(pem) {
  try {
    return process.getBuiltinModule("node:tls").createSecureContext(pem);
  } catch (cause) {
    throw new InvalidArgumentError(`The option tls is invalid: ${cause.message}`, {
      cause
    });
  }
}
