// An identity provider for the tests: oidc-provider on another site than the console, with a form that asks only for an account.
'use strict';

const crypto = require('node:crypto');
const { once } = require('node:events');
const http = require('node:http');
const { text } = require('node:stream/consumers');
const { drover } = require('./person');

const CLIENT = { client_id: 'drover', client_secret: 'the secret of the client' };
const FORM = '<!doctype html><title>Company</title><form method="post"><label>Account <input name="account"></label><button>Go on</button></form>';

const encoded = (value) => Buffer.from(JSON.stringify(value)).toString('base64url');

/** A token with these claims, signed with `key`. Without a key it has no signature. */
function token(claims, key) {
  const signed = `${encoded(key ? { alg: 'RS256', kid: 'one' } : { alg: 'none' })}.${encoded(claims)}`;
  return `${signed}.${key ? crypto.sign('sha256', Buffer.from(signed), key).toString('base64url') : ''}`;
}

const newKey = () => crypto.generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey;

/**
 * Starts a provider, and registers it at the hub as `company`. `accounts` has the claims of each person, such as `{ ada: { name, groups } }`,
 * and `groups` is the hub's mapping. A scenario may set `forge(claims, key)` of the result to replace ID tokens, and `detour(url)` to change the
 * address of callbacks. `redeemed` counts the codes that it has received. With `refusesBasic`, it takes the secret only in the form.
 * It answers for a code only after the promise `held`.
 */
async function startProvider(given, accounts, groups) {
  const { default: Provider } = await import(require.resolve('oidc-provider'));
  const server = http.createServer().listen(0, '127.0.0.1').unref();
  await once(server, 'listening');
  const issuer = `http://127.0.0.1:${server.address().port}`, key = newKey(), control = { issuer, redeemed: 0 };
  const provider = new Provider(issuer, {
    clients: [{ ...CLIENT, redirect_uris: [`${given.url}/console/sso/callback/company`] }],
    claims: { profile: ['name', 'preferred_username'], email: ['email'], groups: ['groups'] },
    cookies: { keys: ['for tests'] },
    features: { devInteractions: { enabled: false } },
    findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, preferred_username: id, ...accounts[id] }) }),
    jwks: { keys: [{ ...key.export({ format: 'jwk' }), kid: 'one' }] },
    pkce: { required: () => true },
    ttl: Object.fromEntries(['AccessToken', 'Grant', 'IdToken', 'Interaction', 'Session'].map((name) => [name, 600])),
  });
  provider.use(async (ctx, next) => {
    if (ctx.path === '/token') control.redeemed++;
    if (control.refusesBasic && ctx.get('authorization').startsWith('Basic ')) return void Object.assign(ctx, { status: 401, body: { message: '' } });
    await next();
    if (ctx.path === '/token') await control.held;
    const [idToken, location] = [ctx.body?.id_token, ctx.response.get('location')];
    if (idToken && control.forge) ctx.body.id_token = control.forge(JSON.parse(Buffer.from(idToken.split('.')[1], 'base64url')), key);
    if (location?.startsWith(given.url) && control.detour) ctx.set('location', control.detour(location));
  });
  const serve = provider.callback();
  server.on('request', async (request, response) => {
    if (!request.url.startsWith('/interaction/')) return serve(request, response);
    if (request.method === 'GET') return response.setHeader('content-type', 'text/html').end(FORM);
    const accountId = new URLSearchParams(await text(request)).get('account');
    const grant = new provider.Grant({ accountId, clientId: CLIENT.client_id });
    grant.addOIDCScope((await provider.interactionDetails(request, response)).params.scope);
    return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
  });
  drover(given, 'definitions', 'put', 'identity-provider', 'company', { label: 'Company', issuer, clientId: CLIENT.client_id, clientSecret: CLIENT.client_secret, groups });
  return control;
}

/** Signs in from the console's sign-in page. The provider asks for the account only once in a browser. */
async function signInAtProvider(page, account) {
  await page.button('Continue with Company').click();
  await page.getByLabel('Account').fill(account);
  await page.button('Go on').click();
  await page.waitForURL(/^https:/);
  // The visit to the provider is no error.
  page.errors = page.errors.filter((error) => !error.startsWith('http://127.0.0.1:'));
}

module.exports = { newKey, signInAtProvider, startProvider, token };
