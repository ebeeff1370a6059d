// A widget on the dashboard of an asset type may name an input in place of a device. This puts the input's member there.
import type { Named, Widget } from '../lib/dashboards';

export type Sender = Omit<Named, 'reading'>;
/** The members of each input of an asset. A module is written `device/module`. */
export type Inputs = Map<string, string[]>;

const listOf = (widget: Widget): Sender[] =>
  ('lines' in widget && widget.lines) || ('points' in widget && widget.points) || [];
export const namesInput = (widget: Widget): boolean => [widget as Sender, ...listOf(widget)].some(({ input }) => input);

/** The device and the module of an input, if it has exactly one member. */
export function memberOf(inputs: Inputs | undefined, input: string): Sender | undefined {
  const [member, other] = inputs?.get(input) ?? [];
  if (member === undefined || other !== undefined) return undefined;
  const [device, module] = member.split('/');
  return { device, module };
}

/**
 * The widget with devices in place of its inputs. A further line or a point without a member is left out. If the widget's own input has
 * none, there is no widget: a control must not write to the asset instead.
 */
export function resolve(widget: Widget, asset: string, inputs: Inputs): { widget?: Widget; problems: string[] } {
  const problems = new Set<string>();
  function resolved<T extends Sender>(sender: T): T[] {
    const { input } = sender;
    if (!input) return [sender];
    const member = memberOf(inputs, input),
      count = inputs.get(input)?.length;
    if (member) return [{ ...sender, ...member }];
    problems.add(
      count === undefined
        ? `${asset} has no input ${input}.`
        : `The input ${input} of ${asset} has ${count || 'no'} members. It needs exactly one.`,
    );
    return [];
  }
  const list = listOf(widget).flatMap(resolved),
    [own] = resolved({
      ...widget,
      ...(listOf(widget).length && { ['lines' in widget ? 'lines' : 'points']: list }),
    } as Sender);
  return { widget: own as Widget | undefined, problems: [...problems] };
}
