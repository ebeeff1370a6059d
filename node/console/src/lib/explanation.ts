// The evaluations of a rule, in words.
import type { RuleEvaluation } from '../gen/drover/admin/v1/alarms_pb';

/** `cargo_c 15, tags.limit absent`. */
export const values = ({ inputs }: RuleEvaluation): string =>
  inputs.map(({ name, value }) => `${name} ${value}`).join(', ');
