// Scenarios with people who have names: local accounts, single sign-on, and the command line that a browser signs in.
'use strict';

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const { once } = require('node:events');
const readline = require('node:readline');
const { setTimeout: sleep } = require('node:timers/promises');
const { promisify } = require('node:util');
const { addresses, drover, inspect, person, say, signedIn, signInWithPassword } = require('./person');
const { newKey, signInAtProvider, startProvider, token } = require('./provider');

const PASSWORD = 'correct horse battery';
const ALARM = '/alarms/pump-1/too-warm?span=6h';

const alert = (page, text) => page.getByRole('alert').filter({ hasText: text }).waitFor().catch(async () => {
  assert.fail(`${page.url()} has no alert ${text}, but: ${await page.locator('body').innerText()} ${page.errors.at(-1)}`);
});
const row = (page, name) => page.getByRole('row', { name });

const look = (page, name) => (say(`seen ${name}`), inspect(page, name).finally(() => say(`seen ${name}`)));

async function addUser(page, button, name, fullName, role) {
  await page.button(button).click();
  await page.getByLabel('User name').fill(name);
  await page.getByLabel('Full name').fill(fullName);
  await page.getByLabel('Password').fill(PASSWORD);
  if (role) await page.getByLabel('Role').selectOption(role);
  await page.button('Add user').click();
  await row(page, new RegExp(`^${name} ${fullName} ${role ?? 'administrator'}`)).waitFor();
}

/** The hub cuts the connections of a session 15 to 20 seconds after its end. A sign-in that lasts through that time must not notice. */
async function signsInAgainSlowly(page, provider) {
  await page.button('Sign out').click();
  await page.button('Continue with Company').waitFor();
  provider.held = sleep(20_000);
  await sleep(14_000);
  await page.button('Continue with Company').click();
  await page.link('Grace Hopper').waitFor();
}

/** Each forged token is refused with its reason. The browser has a session at the provider. */
async function refusesForgedTokens(page, provider) {
  const stranger = newKey();
  for (const [reason, forge] of [
    [/Invalid audiences/, (claims, key) => token({ ...claims, aud: 'another' }, key)],
    [/No signature found/, (claims) => token(claims)],
    [/its signature is wrong/, (claims) => token(claims, stranger)],
    [/not a trusted audience/, (claims, key) => token({ ...claims, aud: [claims.aud, 'another'] }, key)],
    [/issued to another client/, (claims, key) => token({ ...claims, aud: [claims.aud, 'another'], azp: 'another' }, key)],
    [/Expired/, (claims, key) => token({ ...claims, exp: claims.iat - 60 }, key)],
    [/Invalid nonce/, (claims, key) => token({ ...claims, nonce: 'another' }, key)],
    [/Invalid issuer/, (claims, key) => token({ ...claims, iss: 'https://elsewhere.example' }, key)],
  ]) {
    provider.forge = forge;
    await page.button('Continue with Company').click();
    await alert(page, reason);
    say('seen a refusal');
  }
  provider.forge = undefined;
  const { redeemed } = provider;
  for (const [reason, part, replacement] of [
    ['does not name the issuer', 'iss=', 'iss=another'],
    ['began at another identity provider', '/company?', '/another?'],
    ['does not name the issuer', 'iss=', 'unknown='],
    ['began in another browser', 'state=', 'state=0'],
  ]) {
    provider.detour = (url) => url.replace(part, replacement);
    await page.button('Continue with Company').click();
    await alert(page, reason);
    say('seen a refusal');
  }
  assert.equal(provider.redeemed, redeemed, 'the provider has got none of these codes');
  provider.detour = undefined;
}

/** `drover login` prints a link, and ends when the person has confirmed its code. */
async function signsInTheCommandLine(page, { program, login }) {
  const running = promisify(execFile)(program, ['login', '--json', ...login]);
  let printed = '';
  const lines = readline.createInterface(running.child.stderr).on('line', (line) => (printed += `${line}\n`));
  while (!printed.includes('https://')) await once(lines, 'line');
  await page.goto(/https:\S+/.exec(printed)[0]);
  await page.getByText(/code (\S+):/.exec(printed)[1]).waitFor();
  const found = await look(page, 'account-approval');
  await page.button('Sign in the command line').click();
  await row(page, /^command line/).waitFor();
  const { name, role, provider } = JSON.parse((await running).stdout);
  assert.deepEqual([name, role, provider, found], ['grace', 'operator', 'company', []]);
}

const LOGO = '<svg xmlns="http://www.w3.org/2000/svg" width="24" height="24" onload="window.top.hacked=1"><circle cx="12" cy="12" r="9"/></svg>';

/** The hub gets a name and a logo. A viewer starts at her dashboard, sees nothing technical, and chooses her time zone. */
async function welcomesAViewer(owner, page, given) {
  await owner.open('Branding');
  await owner.getByLabel('Name', { exact: true }).fill('Polar Freight');
  await owner.button('Save name').click();
  await owner.answer('^The console shows the name Polar Freight');
  await owner.getByLabel('Logo:').setInputFiles({ name: 'logo.svg', mimeType: 'image/svg+xml', buffer: Buffer.from(LOGO) });
  await owner.answer('and your logo');
  drover(given, 'definitions', 'put', 'dashboard', 'trucks', { title: 'Trucks', widgets: [] });
  drover(given, 'users', 'update', 'ada', '--role', 'viewer', '--start-dashboard', 'trucks');
  await page.at('/');
  await page.waitForFunction(() => document.title === 'Sign in, Polar Freight' && document.querySelector('main img')?.naturalWidth === 24);
  await signInWithPassword(page, 'ada', `${PASSWORD} staple`);
  await page.answer('^Trucks');
  assert.deepEqual([await page.title(), await page.evaluate(() => window.hacked)], ['Trucks, Polar Freight', undefined]);
  assert.ok(!(await addresses(page)).includes('/cluster'));
  for (const address of ['/', '/devices/pump-1', '/devices/pump-1/keys', '/devices/pump-1/modules', '/messages/0:999999']) {
    await page.visit(address);
    await page.settled();
    assert.doesNotMatch(await page.locator('body').innerText(), /\b(nodes?|shards?|keys|modules?)\b/i, address);
    say(`seen ${address}`);
  }
  for (const address of [...(await addresses(page)), '/devices/pump-1/log', '/devices/pump-1/commands']) {
    await page.visit(address);
    await page.settled();
    assert.doesNotMatch(await page.locator('body').innerText(), /\bnodes? \d|Copy as command/i, address);
    assert.deepEqual(await page.locator('button:is(:disabled, [aria-disabled=true]):visible').allInnerTexts(), [], address);
    say(`seen ${address}`);
  }
  await page.visit('/devices/pump-1');
  await page.getByText('Read-only. Editing requires the role operator.').waitFor();
  await page.link('Ada Byron').click();
  await page.getByLabel('Time zone').fill('Asia/Kathmandu');
  await page.button('Save preferences').click();
  await page.getByText('Times in Asia/Kathmandu').waitFor();
  await page.at('/devices/pump-1?to=2020-03-01T20:00:00Z');
  await page.answer('^There was no device pump-1 at 2 Mar 2020 01:45');
}

module.exports = {
  /** The first administrator adds an operator, who follows a link, acknowledges, changes her password and is signed out. */
  async accounts(browser, given) {
    const owner = await signedIn(browser, given, { bypassCSP: true });
    await owner.open('Users');
    await addUser(owner, 'Add the first administrator', 'root', 'The Administrator');
    await addUser(owner, 'Add a user', 'ada', 'Ada Byron', 'operator');
    await row(owner, /^root/).getByRole('button', { name: 'Disable' }).click();
    await owner.getByText('is the last administrator').waitFor();
    await row(owner, /^ada/).getByRole('button', { name: 'Edit' }).click();
    const found = await look(owner, 'users-form');

    const ada = await person(browser, given, { bypassCSP: true });
    await ada.at(ALARM);
    await signInWithPassword(ada, 'ada', 'not the password');
    await alert(ada, 'The user name or the password is wrong.');
    await signInWithPassword(ada, 'Ada', PASSWORD);
    await ada.button('Acknowledge').last().click();
    assert.equal(ada.url(), given.url + ALARM);
    await ada.getByText('ada (Ada Byron)').first().waitFor();
    assert.equal(await ada.link('Users').count(), 0);
    say('seen the alarm');
    await ada.at('/rules/too-warm');
    assert.equal(await ada.button('Disable').getAttribute('title'), 'Requires the role engineer. Your role is operator.');
    await ada.at('/devices/pump-1/keys');
    await ada.getByText('Requires the right to see device keys').waitFor();
    assert.equal(await ada.button('Send command').getAttribute('aria-disabled'), 'false');

    await ada.link('Ada Byron').click();
    await row(ada, /^Chrome on Linux this browser/).waitFor();
    found.push(...(await look(ada, 'account')));
    await ada.getByLabel('Current password').fill(PASSWORD);
    for (const field of await ada.getByLabel('new password').all()) await field.fill(`${PASSWORD} staple`);
    await ada.button('Change it and end all sessions').click();
    await alert(ada, 'The password was changed.');
    await signInWithPassword(ada, 'ada', `${PASSWORD} staple`);
    await ada.answer('^You are Ada Byron');

    await owner.link('Sessions').click();
    await row(owner, /^ada Chrome/).waitFor();
    found.push(...(await look(owner, 'users-sessions')));
    await owner.button('End session').click();
    // She does nothing: the hub closes the stream of her page.
    await alert(ada, 'The session has ended.');
    await welcomesAViewer(owner, ada, given);
    assert.deepEqual([...found, ...owner.errors, ...ada.errors], []);
    say('seen all');
  },

  /** People sign in at a provider, and their groups decide what they may do. */
  async provider(browser, given) {
    const accounts = { grace: { name: 'Grace Hopper', groups: ['canteen', 'north-shift'] }, mallory: { preferred_username: 'ada', groups: ['it'] } };
    const groups = [{ group: 'it', role: 'administrator' }, { group: 'north-shift', role: 'operator', scope: "deviceId = 'pump-1'" }];
    const provider = await startProvider(given, accounts, groups);
    const grace = await person(browser, given, { bypassCSP: true });
    await grace.at(ALARM);
    const found = await look(grace, 'sign-in-provider');
    provider.detour = (url) => url.replace(given.url, given.otherUrl);
    await signInAtProvider(grace, 'grace');
    await grace.link('Grace Hopper').waitFor();
    assert.equal(grace.url(), given.otherUrl + ALARM, 'another node has finished the sign-in');
    const { role, scope } = await grace.evaluate(async () => (await fetch('/console/session')).json());
    assert.deepEqual([role, scope], ['operator', "deviceId = 'pump-1'"]);
    provider.detour = undefined;
    await signsInTheCommandLine(grace, given);

    await signsInAgainSlowly(grace, provider);
    say('seen a slow sign-in');
    await grace.button('Sign out').click();
    await refusesForgedTokens(grace, provider);
    // Providers send claims with other types than the standard's, and Zitadel adds its project as an audience.
    const unusual = { updated_at: '2026-01-02T03:04:05.678Z', address: [], amr: 'pwd', email: ['a@plant', 'b@plant'], email_verified: 'true' };
    provider.forge = (claims, key) => token({ ...claims, ...unusual, aud: ['project', claims.aud], azp: claims.aud }, key);
    Object.assign(accounts.grace, unusual);
    provider.refusesBasic = true;
    await grace.at(`/console/sso/start?provider=company&next=${encodeURIComponent('/\\elsewhere.example')}`);
    await grace.link('Grace Hopper').waitFor();
    assert.equal(grace.url(), `${given.url}/`);

    const misled = await person(browser, given);
    await misled.at('/console/sso/start?provider=Call+555+0100');
    await alert(misled, /^This hub has no such identity provider\.$/);
    await misled.context().close();

    accounts.grace.groups = ['canteen'];
    await grace.goto('about:blank');
    await grace.at('/console/sso/start?provider=company');
    await alert(grace, 'is in no group that has a role at this hub');
    assert.deepEqual(drover(given, 'sessions', 'list', '--user', 'grace'), [], 'her other sessions have ended');
    say('seen a stranger');
    const mallory = await person(browser, given);
    await mallory.at('/');
    await signInAtProvider(mallory, 'mallory');
    await alert(mallory, 'Another user has the name ada');

    const owner = await signedIn(browser, given, { bypassCSP: true });
    await owner.at('/users/providers');
    await owner.button('Edit').click();
    found.push(...(await look(owner, 'users-providers')));
    // The stored secret does not go to another issuer.
    const issuer = await owner.getByLabel('Issuer').inputValue();
    await owner.getByLabel('Issuer').fill('https://elsewhere.example');
    await owner.button("Save and end its users' sessions").click();
    await owner.getByText('the address has changed').waitFor();
    await owner.getByLabel('Issuer').fill(issuer);
    await owner.getByRole('group', { name: 'Entry 2' }).getByLabel('Group').fill('canteen');
    await owner.getByRole('group', { name: 'Entry 2' }).getByLabel('Role').selectOption('viewer');
    await owner.button("Save and end its users' sessions").click();
    await row(owner, /canteen: viewer/).waitFor();
    await grace.button('Continue with Company').click();
    await grace.link('Grace Hopper').click();
    await grace.answer('with the role viewer');
    assert.deepEqual([...found, ...owner.errors], []);
    say('seen all');
  },
};
