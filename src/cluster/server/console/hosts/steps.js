// @ts-check
// The steps of a site's service, under the names that its author knows.

/**
 * Calls the step `verify` the health check, if the hook with this name and key is a site's service.
 * @type {(text: string, hook: string, key?: string) => string}
 */
export function nameSteps(text, hook, key) {
  if (key?.match(/^\/sites\/[^/]+\/services\/([^/]+)$/)?.[1] !== hook) return text;
  return text
    .replace(/in the step verify(: verify(?=: ))?/, 'in the health check')
    .replace('edited verify', 'edited health check')
    .replace(/(^|: |\()verify: /g, '$1health check: ');
}
