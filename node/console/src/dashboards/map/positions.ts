// Positions and tracks from the hub, projected once, so that drawing them needs only a multiplication.
import { createClient } from '@connectrpc/connect';

import { Positions, type Coordinates, type Position } from '../../gen/drover/admin/v1/positions_pb';
import type { MapWidget } from '../../lib/dashboards';
import { transport } from '../../lib/hub.svelte';
import { inNextTask } from '../../lib/paint';
import { ms, stamp } from '../../lib/time.svelte';

/** Decoding a larger page would be a long task. The first is smaller, because the browser has not optimised the decoder yet. */
const PAGE = 500,
  FIRST_PAGE = 100;
export const MARKERS_MAX = 50_000;
/** Web Mercator ends here. */
const LATITUDE_MAX = 85.0511;

const positions = createClient(Positions, transport);

export interface Fix {
  latitude: number;
  longitude: number;
  /** Web Mercator, from 0 to 1, beginning in the north-west. */
  x: number;
  y: number;
  /** 0 if the position comes from the twin. */
  at: number;
}

export interface Marker extends Fix {
  id: string;
  /** What people call the device, or its id. */
  name: string;
  isConnected: boolean;
  /** The readings of its track. */
  coordinates?: Coordinates;
}

export function fix(latitude: number, longitude: number, at = 0): Fix {
  const sine = Math.sin((Math.max(-LATITUDE_MAX, Math.min(LATITUDE_MAX, latitude)) * Math.PI) / 180);
  return { latitude, longitude, x: (longitude + 180) / 360, y: 0.5 - Math.atanh(sine) / (2 * Math.PI), at };
}

const markerOf = ({ deviceId: id, name, connected, latitude, longitude, time, coordinates }: Position): Marker =>
  Object.assign(fix(latitude, longitude, ms(time)), { id, name: name || id, isConnected: connected, coordinates });

/** With only one name, that value is a text with both numbers. */
export async function markers(
  devices: string,
  { latitude, longitude }: Pick<MapWidget, 'latitude' | 'longitude'>,
  signal: AbortSignal,
): Promise<Marker[]> {
  const found: Marker[] = [],
    coordinates =
      latitude || longitude ? { latitude: latitude || longitude, longitude: longitude || latitude } : undefined;
  let pageToken = '';
  do {
    const page = await positions.listPositions(
      { devices, coordinates, pageSize: pageToken ? PAGE : FIRST_PAGE, pageToken },
      { signal },
    );
    found.push(...page.positions.map(markerOf));
    pageToken = page.nextPageToken;
  } while (pageToken && found.length < MARKERS_MAX);
  return inNextTask(found);
}

export async function track(
  { id: deviceId, coordinates }: Marker,
  from: number,
  until: number,
  signal: AbortSignal,
): Promise<Fix[]> {
  const { latitudes, longitudes, timesMs } = await positions.getTrack(
    { deviceId, coordinates, from: stamp(from), until: stamp(until) },
    { signal },
  );
  return latitudes.map((latitude, i) => fix(latitude, longitudes[i] ?? 0, Number(timesMs[i])));
}
