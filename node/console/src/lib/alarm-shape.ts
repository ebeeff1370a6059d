// Draws the shape of an alarm on a canvas, as `Mark` shows it in a page.
import { BANG, SHAPES, stateOf, type Alarm } from './alarm';
import { colour } from './theme.svelte';

/** `x` and `y` are its top left corner. */
export function drawAlarm(context: CanvasRenderingContext2D, alarm: Alarm, x: number, y: number, size: number): void {
  const { severity } = alarm,
    isFull = stateOf(alarm) === 'new',
    shape = new Path2D(SHAPES[severity]);
  context.save();
  context.translate(x, y);
  context.scale(size / 18, size / 18);
  context.lineJoin = 'round';
  // An edge of the ground sets it apart from what is around it.
  [context.strokeStyle, context.lineWidth] = [colour('panel'), 5];
  context.stroke(shape);
  context.fillStyle = colour(isFull ? `s${severity}` : 'panel');
  context.fill(shape);
  [context.strokeStyle, context.lineWidth] = [colour(`t${severity}`), isFull ? 1 : 2.5];
  context.stroke(shape);
  context.fillStyle = isFull ? '#fff' : colour('t1');
  if (severity === 1) context.fill(new Path2D(BANG));
  context.restore();
}
