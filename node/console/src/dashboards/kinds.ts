// The kinds of widgets. A new kind is a row here, a component in widgets/, an editor in editors/, and an arm in the core's `dashboard.rs`.
import type { Component } from 'svelte';

import type { EditorProps, Widget, WidgetProps } from '../lib/dashboards';
import { inNextTask } from '../lib/paint';
import { layout, type Place } from './layout';

export type Show = NonNullable<Widget['show']>;
type Lazy = () => Promise<{ default: unknown }>;

interface Kind {
  name: string;
  /** The size of a widget that gives none: columns of twelve, and rows. */
  size: [width: number, height: number];
  /** The members of a new widget. */
  blank: Record<string, unknown>;
  /** It shows the present, whatever the time range. */
  ignoresRange?: true;
  /** A dashboard loads only the code of the widgets that it has. */
  widget: Lazy;
  editor: Lazy;
}

const reading = () => import('./widgets/Reading.svelte'),
  readingEditor = () => import('./editors/Chart.svelte');
const control = () => import('./widgets/Control.svelte'),
  controlEditor = () => import('./editors/Control.svelte');

export const KINDS: Record<Show, Kind> = {
  chart: { name: 'Chart', size: [6, 2], blank: { reading: '' }, widget: reading, editor: readingEditor },
  figure: { name: 'Figure', size: [3, 1], blank: { reading: '' }, widget: reading, editor: readingEditor },
  gauge: {
    name: 'Gauge',
    size: [3, 2],
    blank: { reading: '', min: 0, max: 100 },
    widget: () => import('./widgets/Gauge.svelte'),
    editor: () => import('./editors/Gauge.svelte'),
  },
  fleet: {
    name: 'Mean and range',
    size: [6, 2],
    blank: { reading: '' },
    widget: () => import('./widgets/Fleet.svelte'),
    editor: () => import('./editors/Fleet.svelte'),
  },
  consumption: {
    name: 'Consumption',
    size: [6, 2],
    blank: { reading: '' },
    widget: () => import('./widgets/Consumption.svelte'),
    editor: () => import('./editors/Consumption.svelte'),
  },
  table: {
    name: 'Latest values',
    size: [6, 2],
    blank: { readings: [''] },
    ignoresRange: true,
    widget: () => import('./widgets/Table.svelte'),
    editor: () => import('./editors/Table.svelte'),
  },
  alarms: {
    name: 'Alarms',
    size: [6, 2],
    blank: {},
    widget: () => import('./widgets/Alarms.svelte'),
    editor: () => import('./editors/Alarms.svelte'),
  },
  switch: { name: 'Switch', size: [3, 1], blank: { property: '' }, widget: control, editor: controlEditor },
  setpoint: { name: 'Setpoint', size: [3, 1], blank: { property: '' }, widget: control, editor: controlEditor },
  drawing: {
    name: 'Drawing',
    size: [8, 4],
    blank: { drawing: '', points: [] },
    widget: () => import('./widgets/Drawing.svelte'),
    editor: () => import('./editors/Drawing.svelte'),
  },
  map: {
    name: 'Map',
    size: [6, 3],
    blank: {},
    widget: () => import('./widgets/Map.svelte').then(inNextTask),
    editor: () => import('./editors/Map.svelte'),
  },
  sql: {
    name: 'Saved SQL',
    size: [6, 2],
    blank: { statement: '' },
    ignoresRange: true,
    widget: () => import('./widgets/Sql.svelte'),
    editor: () => import('./editors/Sql.svelte'),
  },
};

export const kindOf = (widget: Widget): Kind => KINDS[widget.show ?? 'chart'];
export const widthOf = (widget: Widget): number => widget.width ?? kindOf(widget).size[0];
export const rowsOf = (widget: Widget): number => widget.height ?? kindOf(widget).size[1];
export const placesOf = (widgets: Widget[]): Place[] =>
  layout(widgets.map((each) => ({ column: each.column, row: each.row, width: widthOf(each), height: rowsOf(each) })));
export const followsRange = (widget: Widget): boolean => 'draw' in widget || !kindOf(widget).ignoresRange;

export const componentOf = async (show: Show) => (await KINDS[show].widget()).default as Component<WidgetProps<Widget>>;
export const editorOf = async (show: Show) =>
  (await KINDS[show].editor()).default as Component<EditorProps<Widget>, object, 'widget'>;
