// Boards: tiles on a grid of twelve columns. They are definitions of the hub. A scope sees its own boards, and shared ones.
import type { Definition } from '../gen/drover/admin/v1/definitions_pb';
import { ABSENT, hub } from './hub.svelte';
import { quoted } from './query';
import { definitions } from './rules.svelte';
import { ms } from './time.svelte';

/** One reading of one device. Without `device`, it is that of the device that the viewer has chosen. */
export interface Named {
  device?: string;
  module?: string;
  reading: string;
}

interface Placed {
  label?: string;
  /** Columns, of twelve. */
  width?: number;
  /** Rows of 110 px. */
  height?: number;
}

/** A tile for several devices. `devices` is a condition of the query language. */
interface OfMany extends Placed {
  devices?: string;
}

/** A desired property, and the reported one that answers it. */
interface Control extends Placed, Omit<Named, 'reading'> {
  property: string;
  reported?: string;
}

export type Scalar = boolean | number | string;
export interface ChartTile extends Placed, Named {
  show?: 'chart';
  lines?: Named[];
}
export interface FigureTile extends Placed, Named {
  show: 'figure';
}
export interface FleetTile extends OfMany {
  show: 'fleet';
  reading: string;
}
export interface ConsumptionTile extends OfMany {
  show: 'consumption';
  reading: string;
  /** Without it, the range of the page decides. */
  per?: 'hour' | 'day' | 'month';
  /** `deviceId`, or a tag such as `tags.site`. */
  by?: string;
}
export interface TableTile extends OfMany {
  show: 'table';
  readings: string[];
}
export interface AlarmsTile extends OfMany {
  show: 'alarms';
  severity?: string;
}
export interface SwitchTile extends Control {
  show: 'switch';
  on?: Scalar;
  off?: Scalar;
}
export interface SetpointTile extends Control {
  show: 'setpoint';
  unit?: string;
  min?: number;
  max?: number;
  step?: number;
}
/** `x` and `y` are percentages of the drawing, from its top left corner. */
export interface Point extends Named {
  label?: string;
  x: number;
  y: number;
}
export interface DrawingTile extends Placed {
  show: 'drawing';
  drawing: string;
  points?: Point[];
}
export interface MapTile extends OfMany {
  show: 'map';
  latitude?: string;
  longitude?: string;
  tracks?: boolean;
}
export interface SqlTile extends Placed {
  show: 'sql';
  /** The name of a saved statement. */
  statement: string;
}
export type Tile =
  | ChartTile
  | FigureTile
  | FleetTile
  | ConsumptionTile
  | TableTile
  | AlarmsTile
  | SwitchTile
  | SetpointTile
  | DrawingTile
  | MapTile
  | SqlTile;

/** The props of a tile's component. The component is made anew when the tile or the chosen device changes. */
export interface TileProps<T extends Tile> {
  tile: T;
  /** The device that the viewer has chosen. Empty on a board without a type. */
  chosen: string;
  /** The condition for the tile's devices, with the defaults of the board. Empty: all devices. */
  where: string;
  /** The height of the content below the heading, in px. */
  height: number;
}

/** The props of a tile's editor. It changes the members of `tile` in place. The frame edits label, width and height. */
export interface EditorProps<T extends Tile> extends Pick<TileProps<T>, 'tile' | 'chosen' | 'where'> {
  /** Empty on a board without a type. */
  deviceType: string;
}

export interface Board {
  name: string;
  /** The version that a change must find at the hub. */
  etag: string;
  changed: number;
  title: string;
  /** The board serves all devices of this type, one at a time. Empty: its tiles name their devices. */
  deviceType: string;
  tiles: Tile[];
  /** The scope that owns it. */
  scope?: string;
  /** All scopes may read it. */
  shared?: boolean;
}

const KIND = 'board';
/** It leaves room for the key of a scope. */
const NAME_MAX = 55;

export const address = (name: string, device = ''): string =>
  `/boards/${encodeURIComponent(name)}${device && `?device=${encodeURIComponent(device)}`}`;
export const documentOf = ({ title, deviceType, tiles, scope, shared }: Board): string =>
  JSON.stringify({ title, deviceType: deviceType || undefined, tiles, scope, shared: shared || undefined });
export const ofType = (deviceType: string): string => (deviceType ? `tags.deviceType = ${quoted(deviceType)}` : '');

/** The condition for the devices of a tile. Without one of its own, a tile has all devices of the board's type. */
export function whereOf(tile: Tile, deviceType: string): string {
  const own = ('devices' in tile && tile.devices?.trim()) || ofType(deviceType);
  return own === '*' ? '' : own;
}

/** A board that is not saved yet. `Night shift` gets the name `night-shift`. */
export function named(title: string): Board {
  const name = title
    .normalize('NFD')
    .replace(/\p{M}/gu, '')
    .toLowerCase()
    .match(/[a-z\d]+/g)
    ?.join('-')
    .slice(0, NAME_MAX);
  return {
    name: name ?? `board-${Date.now().toString(36)}`,
    etag: ABSENT,
    changed: 0,
    title: title.trim(),
    deviceType: '',
    tiles: [],
  };
}

function read({ name, etag, changed, document }: Definition): Board {
  const { title = '', deviceType = '', tiles = [], scope, shared } = JSON.parse(document) as Partial<Board>;
  return { name, etag, changed: ms(changed) ?? 0, title, deviceType, tiles, scope, shared };
}

export const boards = {
  list: async () => (await definitions(KIND)).map(read),
  get: async (name: string, signal?: AbortSignal) =>
    read(await hub.definitions.getDefinition({ kind: KIND, name }, { signal })),
  put: async (board: Board) =>
    read(
      await hub.definitions.putDefinition({
        kind: KIND,
        name: board.name,
        document: documentOf(board),
        ifMatch: board.etag,
      }),
    ),
  remove: ({ name, etag }: Board) => hub.definitions.deleteDefinition({ kind: KIND, name, ifMatch: etag }),
};
