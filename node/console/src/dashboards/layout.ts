// Where the widgets of a dashboard stand. Viewing and editing share this, so both show the same.

export const COLUMNS = 12,
  HEIGHT_MAX = 8;
/** In px. A chart of two rows is 220 px high, below its heading. */
export const ROW = 112,
  GAP = 24,
  HEADING = 28;

/** In columns and rows of the grid, counted from 1. */
export interface Place {
  column: number;
  row: number;
  width: number;
  height: number;
}
type Wish = Pick<Place, 'width' | 'height'> & Partial<Place>;

/**
 * The place of each widget. Those without a column and a row follow the others, like words in a text. No widgets overlap, and each rises
 * as far as there is room.
 */
export function layout(wishes: Wish[]): Place[] {
  const places = wishes.map(({ column = 0, row = 0, width, height }) => ({
    column: Math.min(column, COLUMNS + 1 - width),
    row,
    width,
    height,
  }));
  /** The first free row of each column. */
  const free = Array<number>(COLUMNS).fill(1);
  const top = (column: number, width: number) => Math.max(...free.slice(column - 1, column - 1 + width));
  function put(place: Place) {
    place.row = top(place.column, place.width);
    free.fill(place.row + place.height, place.column - 1, place.column - 1 + place.width);
  }

  const given = places.filter(({ row }) => row).sort(inReadingOrder),
    others = places.filter(({ row }) => !row);
  given.forEach(put);
  let { column, row } = given.toSorted(inReadingOrder).at(-1) ?? { column: 1, row: 1 };
  for (const place of others) {
    while (column + place.width > COLUMNS + 1 || top(column, place.width) > row)
      [column, row] = column < COLUMNS ? [column + 1, row] : [1, row + 1];
    place.column = column;
    put(place);
    column += place.width;
  }
  return places;
}

export const inReadingOrder = (a: Place, b: Place): number => a.row - b.row || a.column - b.column;
