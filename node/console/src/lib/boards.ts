// Boards: charts and figures on a grid of twelve columns. They are definitions of the hub, so everybody sees the same ones.
import type { Definition } from '../gen/drover/admin/v1/definitions_pb';
import { hub } from './hub.svelte';
import { ms } from './time.svelte';

export interface Tile {
  device: string;
  module?: string;
  reading: string;
  show?: 'chart' | 'figure';
  /** Columns, of twelve. */
  width?: number;
  label?: string;
}

export interface Board {
  name: string;
  /** The version that a change must find at the hub. */
  etag: string;
  changed: number;
  title: string;
  tiles: Tile[];
}

const KIND = 'board';
/** As an ETag: there must be no board of that name. */
export const ABSENT = '0';

export const widthOf = ({ width, show }: Tile): number => width ?? (show === 'figure' ? 3 : 6);
export const address = (name: string): string => `/boards/${encodeURIComponent(name)}`;
export const documentOf = ({ title, tiles }: Board): string => JSON.stringify({ title, tiles });

/** A board that is not saved yet. `Night shift` gets the name `night-shift`. */
export function named(title: string): Board {
  const name = title.normalize('NFD').replace(/\p{M}/gu, '').toLowerCase().match(/[a-z\d]+/g)?.join('-').slice(0, 64);
  return { name: name ?? `board-${Date.now().toString(36)}`, etag: ABSENT, changed: 0, title: title.trim(), tiles: [] };
}

function read({ name, etag, changed, document }: Definition): Board {
  const { title = '', tiles } = JSON.parse(document) as { title?: string; tiles: Tile[] };
  return { name, etag, changed: ms(changed) ?? 0, title, tiles };
}

export const boards = {
  list: async (signal: AbortSignal) => (await hub.definitions.listDefinitions({ kind: KIND, pageSize: 1_000 }, { signal })).definitions.map(read),
  get: async (name: string, signal?: AbortSignal) => read(await hub.definitions.getDefinition({ kind: KIND, name }, { signal })),
  put: async (board: Board) => read(await hub.definitions.putDefinition({ kind: KIND, name: board.name, document: documentOf(board), ifMatch: board.etag })),
  remove: ({ name, etag }: Board) => hub.definitions.deleteDefinition({ kind: KIND, name, ifMatch: etag }),
};
