// @ts-check
// The names of steps. Those of a site's service get the names that its author knows.

/**
 * Calls the step `verify` the health check, if the hook with this name and key is a site's service.
 * @type {(text: string, hook: string, key?: string) => string}
 */
export function nameSteps(text, hook, key) {
  if (key?.match(/^\/sites\/[^/]+\/services\/([^/]+)$/)?.[1] !== hook) return text;
  return text
    .replace('in the step verify', 'in the health check')
    .replace(/(^|: |\()verify: /g, '$1health check: ');
}

/**
 * Puts the name of a failed step before its reason, unless the reason begins with it.
 * @type {(step: string, reason: string) => string}
 */
export const prefixStep = (step, reason) => (reason.startsWith(`${step}: `) ? reason : `${step}: ${reason}`);
