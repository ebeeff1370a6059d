// Jobs and configurations, as their pages show and write them.
import type { Job as Answered } from '../gen/drover/admin/v1/jobs_pb';
import { condition } from './query';
import { clock, DAY, SECOND } from './time.svelte';

interface Plan {
  devices: string;
  start: string;
  method?: string;
  payload?: string;
  tags?: object;
  desired?: object;
  end?: { time: string };
}

export type Job = Answered & { name: string; plan: Plan; start: number };

export function job(answered: Answered): Job {
  const plan = JSON.parse(answered.definition?.document ?? '{}') as Plan;
  return { ...answered, name: answered.definition?.name ?? '', plan, start: Date.parse(plan.start) };
}

export const state = ({ status }: Job): string => (status === 'failed' ? 'timed out' : status);

export function does({ plan: { method, payload, tags, desired } }: Job): string {
  if (method) return `calls ${method}${payload && payload !== 'null' ? ` with ${payload}` : ''}`;
  return [desired && `sets ${JSON.stringify(desired)}`, tags && `tags ${JSON.stringify(tags)}`]
    .filter(Boolean)
    .join(', ');
}

/** Calls `again` each second while a job runs, less often while it is paused, and when the next one starts. */
export function follow(jobs: () => Job[], again: () => void): void {
  $effect(() => {
    const waits = jobs()
      .filter(({ plan }) => !plan.end)
      .map(({ status, start }) =>
        status === 'scheduled' ? start - clock.read() : status === 'paused' ? 10 * SECOND : 0,
      );
    if (!waits.length) return;
    const timer = setTimeout(again, Math.max(SECOND, Math.min(DAY, ...waits)));
    return () => clearTimeout(timer);
  });
}

/** The target for what somebody typed: a search, `*`, or `FROM devices.modules WHERE …`. */
export const target = (typed: string): string =>
  /^\s*(\*\s*$|(from|select)\s)/i.test(typed) ? typed.trim() : condition(typed);

/** Why a text cannot be sent as JSON; empty if it can. */
export function notJson(text: string): string {
  try {
    JSON.parse(text);
    return '';
  } catch {
    return 'Enter JSON, such as {"rate": 5}.';
  }
}

/** A document with one more member, which is JSON as it was typed: its numbers keep their digits. */
export const withMember = (members: object, name: string, json: string): string =>
  `{"${name}":${json},${JSON.stringify(members).slice(1)}`;
