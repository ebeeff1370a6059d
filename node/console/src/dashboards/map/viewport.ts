// The part of a map that Leaflet provides: tiles, the scale, and panning and zooming by pointer, touch and keyboard.
import type { LeafletMouseEvent } from 'leaflet';
import 'leaflet/dist/leaflet.css';
// Starting all of Leaflet would be a long task, so these are only the modules that the map uses.
import { scale } from 'leaflet/src/control/Control.Scale.js';
import { tileLayer } from 'leaflet/src/layer/tile/TileLayer.js';
import { map as leafletMap } from 'leaflet/src/map/index.js';

import { never, soon } from '../../lib/paint';
import { cornerAt, paintAreas, wrapped, type Areas, type Corner } from './geofences';
import { clusters, paint, paintDots, paintGrid, resize, type Cluster, type Scene, type View } from './paint';
import { fix, type Fix } from './positions';

const ZOOM_MAX = 19;
/** A single device is shown with its streets. */
const FIT_ZOOM_MAX = 16;
/** How far from a marker a click still means it, in px. */
const REACH = 18;

interface Events {
  /** With an empty id for a click beside all markers. */
  selected: (id: string) => void;
  /** Whether the tile server fails. */
  failing: (isFailing: boolean) => void;
}

export class Viewport {
  #map;
  #canvas = document.createElement('canvas');
  #dots = Object.assign(document.createElement('canvas'), { className: 'dots' });
  #scene: Scene = { markers: [], tracks: new Map(), alarms: new Map(), selected: '' };
  #shown: Cluster[] = [];
  /** The view for which `#shown` was computed. */
  #view: View = { world: 0, left: 0, top: 0, width: 0, height: 0 };
  #hasTiles = false;
  #areas: Areas = { saved: [], corner: -1 };
  /** While a geofence is drawn, it gets the clicks. */
  #place: ((at: Corner, under: number) => void) | undefined;
  /** Until the viewer moves the map, it keeps all markers in view. */
  #isFollowing = true;
  #isFitting = false;

  /** `tiles`: the URL template of the tile server, or empty. */
  constructor(element: HTMLElement, tiles: string, events: Events) {
    // Without animations the canvas is always in step with the tiles.
    const options = {
      zoomControl: false,
      attributionControl: false,
      zoomAnimation: false,
      fadeAnimation: false,
      scrollWheelZoom: false,
      trackResize: false,
      maxZoom: ZOOM_MAX,
    };
    const map = (this.#map = leafletMap(element, options).setView([20, 0], 1));
    element.append(this.#dots, this.#canvas);
    scale({ imperial: false }).addTo(map);
    if (tiles) {
      // Public tile servers refuse requests without a referrer. They get the hub's origin, and no path.
      const layer = tileLayer(tiles, {
        maxZoom: ZOOM_MAX,
        noWrap: true,
        bounds: [
          [-86, -180],
          [86, 180],
        ],
        referrerPolicy: 'origin',
      }).addTo(map);
      layer.on('tileload tileerror', ({ type }) => {
        events.failing(!(this.#hasTiles = type === 'tileload'));
        soon(this.#draw);
      });
    }
    map.on('move zoom', () => soon(this.#draw));
    map.on('movestart zoomstart', () => (this.#isFollowing &&= this.#isFitting));
    // The wheel scrolls the page until the map has the focus.
    map.on('focus blur', ({ type }) => map.scrollWheelZoom[type === 'focus' ? 'enable' : 'disable']());
    map.on('mousemove', (event) => element.classList.toggle('pointing', Boolean(this.#under(event))));
    map.on('click', (event) => (this.#place ? this.#pick(event.latlng) : this.#click(event, events.selected)));
    map.on('keydown', ({ originalEvent }) => originalEvent.key === 'Enter' && this.#pick(map.getCenter()));
  }

  show(scene: Scene): void {
    const isNew = !this.#scene.markers.length || scene.tracks.size !== this.#scene.tracks.size;
    this.#scene = scene;
    const seen = this.#map.getBounds(),
      [south, west, north, east] = [seen.getSouth(), seen.getWest(), seen.getNorth(), seen.getEast()];
    const isOutside = ({ latitude, longitude }: Fix) =>
      latitude < south || latitude > north || longitude < west || longitude > east;
    if (this.#isFollowing && (isNew || scene.markers.some(isOutside))) this.showAll();
    soon(this.#draw);
  }

  showAreas(areas: Areas, place?: (at: Corner, under: number) => void): void {
    [this.#areas, this.#place] = [areas, place];
    // The map must keep still while somebody draws.
    if (place) this.#isFollowing = false;
    this.#map.doubleClickZoom[place ? 'disable' : 'enable']();
    soon(this.#draw);
  }

  showCorners(corners: Corner[]): void {
    const fixes = corners.map(([longitude, latitude]) => fix(latitude, longitude));
    this.#fit(fixes, ZOOM_MAX);
  }

  showAll(): void {
    const { markers, tracks } = this.#scene;
    this.#fit((markers as Fix[]).concat(...tracks.values()), FIT_ZOOM_MAX);
    this.#isFollowing = true;
  }

  centre({ latitude, longitude }: Fix): void {
    this.#map.setView([latitude, longitude], Math.max(this.#map.getZoom(), 12), { animate: false });
  }

  zoom(by: number): void {
    this.#map.setZoom(this.#map.getZoom() + by);
  }

  resized(): void {
    this.#isFitting = true;
    this.#map.invalidateSize();
    this.#isFitting = false;
    if (this.#isFollowing) this.showAll();
    soon(this.#draw);
  }

  destroy(): void {
    this.#map.remove();
    this.#dots.remove();
    this.#canvas.remove();
    for (const step of [this.#draw, this.#drawDots, this.#drawMarks]) never(step);
  }

  #fit(fixes: Fix[], maxZoom: number): void {
    let [south, west, north, east] = [90, 180, -90, -180];
    for (const { latitude, longitude } of fixes) {
      south = Math.min(south, latitude);
      north = Math.max(north, latitude);
      west = Math.min(west, longitude);
      east = Math.max(east, longitude);
    }
    this.#isFitting = true;
    if (fixes.length)
      this.#map.fitBounds(
        [
          [south, west],
          [north, east],
        ],
        { padding: [28, 28], maxZoom, animate: false },
      );
    this.#isFitting = false;
  }

  /** Six decimals are about 10 cm. */
  #pick({ lat, lng }: { lat: number; lng: number }): void {
    const at: Corner = [Number(wrapped(lng).toFixed(6)), Number(lat.toFixed(6))];
    this.#place?.(at, cornerAt(this.#areas.draft?.corners ?? [], at, this.#view));
  }

  #under({ containerPoint: at }: LeafletMouseEvent): Cluster | undefined {
    const distance = ({ x, y }: Cluster) => Math.hypot(x - at.x, y - at.y);
    return this.#shown.filter((cluster) => distance(cluster) < REACH).sort((a, b) => distance(a) - distance(b))[0];
  }

  /** A cluster opens by zooming in. If its members are at one place, each click selects the next. */
  #click(event: LeafletMouseEvent, select: Events['selected']): void {
    const members = this.#under(event)?.members ?? [],
      [first] = members;
    if (this.#map.getZoom() < ZOOM_MAX && members.some(({ x, y }) => x !== first?.x || y !== first.y)) {
      this.#fit(members, ZOOM_MAX);
      this.#isFollowing = false;
    } else select(members[(members.findIndex(({ id }) => id === this.#scene.selected) + 1) % members.length]?.id ?? '');
  }

  /** The first of three steps. They share a frame, unless they take too long. */
  #draw = (): void => {
    const { x: width, y: height } = this.#map.getSize(),
      corner = this.#map.getPixelBounds().getTopLeft();
    if (!width || !height) return;
    this.#view = { world: 256 * 2 ** this.#map.getZoom(), left: corner.x, top: corner.y, width, height };
    this.#shown = clusters(this.#scene.markers, this.#view);
    soon(this.#drawDots);
    soon(this.#drawMarks);
  };

  #drawDots = (): void => paintDots(this.#dots, this.#shown, this.#view);

  #drawMarks = (): void => {
    const context = this.#canvas.getContext('2d'),
      view = this.#view,
      { width, height } = view;
    if (!context) return;
    // On a wall the page is enlarged.
    const ratio = (devicePixelRatio || 1) * (this.#canvas.getBoundingClientRect().width / width || 1);
    resize(this.#canvas, Math.round(width * ratio), Math.round(height * ratio));
    context.setTransform(ratio, 0, 0, ratio, 0, 0);
    context.clearRect(0, 0, width, height);
    if (!this.#hasTiles && (this.#scene.markers.length || this.#place)) paintGrid(context, view);
    paintAreas(context, this.#areas, view);
    paint(context, this.#scene, this.#shown, view);
  };
}
