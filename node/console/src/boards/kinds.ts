// The kinds of tiles. A new kind is a row here, a component in tiles/, an editor in editors/, and an arm in the core's `board.rs`.
import type { Component } from 'svelte';

import type { EditorProps, Tile, TileProps } from '../lib/boards';
import { inNextTask } from '../lib/paint';

export type Show = NonNullable<Tile['show']>;
type Lazy = () => Promise<{ default: unknown }>;

interface Kind {
  name: string;
  /** The size of a tile that gives none: columns of twelve, and rows. */
  size: [width: number, height: number];
  /** The members of a new tile. */
  blank: Record<string, unknown>;
  /** It shows the present, whatever the time range. */
  ignoresRange?: true;
  /** A board loads only the code of the tiles that it has. */
  tile: Lazy;
  editor: Lazy;
}

const reading = () => import('./tiles/Reading.svelte'),
  readingEditor = () => import('./editors/Chart.svelte');
const control = () => import('./tiles/Control.svelte'),
  controlEditor = () => import('./editors/Control.svelte');

export const KINDS: Record<Show, Kind> = {
  chart: { name: 'Chart', size: [6, 2], blank: { reading: '' }, tile: reading, editor: readingEditor },
  figure: { name: 'Figure', size: [3, 1], blank: { reading: '' }, tile: reading, editor: readingEditor },
  fleet: {
    name: 'Mean and range',
    size: [6, 2],
    blank: { reading: '' },
    tile: () => import('./tiles/Fleet.svelte'),
    editor: () => import('./editors/Fleet.svelte'),
  },
  consumption: {
    name: 'Consumption',
    size: [6, 2],
    blank: { reading: '' },
    tile: () => import('./tiles/Consumption.svelte'),
    editor: () => import('./editors/Consumption.svelte'),
  },
  table: {
    name: 'Latest values',
    size: [6, 2],
    blank: { readings: [''] },
    ignoresRange: true,
    tile: () => import('./tiles/Table.svelte'),
    editor: () => import('./editors/Table.svelte'),
  },
  alarms: {
    name: 'Alarms',
    size: [6, 2],
    blank: {},
    tile: () => import('./tiles/Alarms.svelte'),
    editor: () => import('./editors/Alarms.svelte'),
  },
  switch: { name: 'Switch', size: [3, 1], blank: { property: '' }, tile: control, editor: controlEditor },
  setpoint: { name: 'Setpoint', size: [3, 1], blank: { property: '' }, tile: control, editor: controlEditor },
  drawing: {
    name: 'Drawing',
    size: [8, 4],
    blank: { drawing: '', points: [] },
    tile: () => import('./tiles/Drawing.svelte'),
    editor: () => import('./editors/Drawing.svelte'),
  },
  map: {
    name: 'Map',
    size: [6, 3],
    blank: {},
    tile: () => import('./tiles/Map.svelte').then(inNextTask),
    editor: () => import('./editors/Map.svelte'),
  },
  sql: {
    name: 'Saved SQL',
    size: [6, 2],
    blank: { statement: '' },
    ignoresRange: true,
    tile: () => import('./tiles/Sql.svelte'),
    editor: () => import('./editors/Sql.svelte'),
  },
};

export const kindOf = (tile: Tile): Kind => KINDS[tile.show ?? 'chart'];
export const widthOf = (tile: Tile): number => tile.width ?? kindOf(tile).size[0];
export const rowsOf = (tile: Tile): number => tile.height ?? kindOf(tile).size[1];

export const componentOf = async (show: Show) => (await KINDS[show].tile()).default as Component<TileProps<Tile>>;
export const editorOf = async (show: Show) =>
  (await KINDS[show].editor()).default as Component<EditorProps<Tile>, object, 'tile'>;
