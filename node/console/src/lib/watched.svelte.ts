// The readings that somebody watches on the Overview. Each browser has its own list.

export interface Watched {
  device: string;
  name: string;
}

const MOST = 8;

class WatchList {
  /** `undefined`: nobody has chosen yet, and the Overview chooses. */
  all = $state.raw<Watched[] | undefined>(read());

  has(device: string, name: string): boolean {
    return Boolean(this.all?.some((each) => each.device === device && each.name === name));
  }

  toggle(watched: Watched): void {
    const others = (this.all ?? []).filter(({ device, name }) => device !== watched.device || name !== watched.name);
    this.all = this.has(watched.device, watched.name) ? others : [watched, ...others].slice(0, MOST);
    localStorage.setItem('watched', JSON.stringify(this.all));
  }
}

function read(): Watched[] | undefined {
  try {
    const saved: unknown = JSON.parse(localStorage.getItem('watched') ?? 'null');
    return Array.isArray(saved) && saved.length ? (saved as Watched[]) : undefined;
  } catch {
    return undefined;
  }
}

export const watched = new WatchList();
