// What the editor knows about the devices that a draft acts on: the inputs of a watched asset, and the models of the targets.
import { naming, offersOf, targetsOf, type Model, type Offer } from '../lib/actions';
import { ask, askWithAssets } from '../lib/ask';
import { hub, NO_SECRETS } from '../lib/hub.svelte';
import { loaded } from '../lib/loaded.svelte';
import { statement } from '../lib/query';
import { definitions, type Draft } from '../lib/rules.svelte';
import { session } from '../lib/session.svelte';

type Inputs = Record<string, string | string[] | { where: string }>;
const PAUSE = 300;

export function targets(draft: () => Draft): { readonly inputs: string[]; readonly offers: Offer[] } {
  const watched = $derived(draft().devices.trim());
  const asset = loaded((signal) => inputsOf(watched, signal));
  const inputs = $derived((!asset.error && asset.value) || {});
  const where = $derived.by(() => {
    const { toInput } = draft();
    const input = toInput ? inputs[toInput] : targetsOf(draft());
    if (input === undefined) return undefined;
    if (typeof input === 'object' && !Array.isArray(input)) return input.where;
    // A module does not have the model of its device.
    const ids = [input].flat();
    return ids.length ? naming(ids.filter((id) => !id.includes('/'))) || undefined : watched;
  });
  const types = loaded(() => definitions('device-type'));
  const used = loaded((signal) => typesOf(where, signal));
  const offers = $derived(
    (types.value ?? []).flatMap(({ name, document }) => {
      const model = JSON.parse(document) as Model;
      const has = ({ type, model: id }: Used) => (type ? type === name : model.modelIds?.includes(id ?? ''));
      return !used.error && used.value?.some(has) ? offersOf(model) : [];
    }),
  );
  return {
    get inputs() {
      return Object.keys(inputs);
    },
    get offers() {
      return offers;
    },
  };
}

/** While somebody types, only the last condition is asked. */
async function pause(signal: AbortSignal): Promise<void> {
  await new Promise((done) => setTimeout(done, PAUSE));
  signal.throwIfAborted();
}

/** Those of the first watched device, if it is an asset. */
async function inputsOf(where: string, signal: AbortSignal): Promise<Inputs> {
  // A scope cannot read the definitions of assets.
  if (!where || session.scope) return {};
  await pause(signal);
  const name = (await askWithAssets(statement('TOP 1 deviceId', where), signal)).rows[0]?.deviceId;
  if (!name) return {};
  const { document } = await hub.definitions.getDefinition({ kind: 'asset', name }, { signal, headers: NO_SECRETS });
  return (JSON.parse(document) as { inputs?: Inputs }).inputs ?? {};
}

interface Used {
  type?: string;
  model?: string;
}

/** Nothing for all devices: their types have nothing in common. */
async function typesOf(where: string | undefined, signal: AbortSignal): Promise<Used[]> {
  if (!where) return [];
  await pause(signal);
  return (await ask<Used>(statement('TOP 100 tags.deviceType AS type, modelId AS model', where), signal)).rows;
}
