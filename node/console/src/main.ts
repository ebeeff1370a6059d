// Starts the console. The Overview's first queries go out before the pages are loaded, so that the hub and the browser work at once.
import { mount } from 'svelte';

import './app.css';
import { headStart } from './lib/census';
import { route } from './lib/route.svelte';
import { session } from './lib/session.svelte';
import { reason } from './lib/transport.svelte';

async function start(): Promise<void> {
  const failure = await session.begin().then(
    () => '',
    (error: unknown) => ((session.state = 'out'), reason(error)),
  );
  if (route.path === '/' && session.may('service-read')) await headStart();
  mount((await import('./App.svelte')).default, { target: document.body, props: { failure } });
}

start().catch((error: unknown) => {
  document
    .querySelector('.opening')
    ?.replaceChildren('The console failed to load: the node is unreachable or was upgraded. Reload the page.');
  reportError(error);
});
