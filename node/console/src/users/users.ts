// Users and identity providers as their definitions have them, and the client for sessions.
import { createClient } from '@connectrpc/connect';

import type { Definition } from '../gen/drover/admin/v1/definitions_pb';
import { Sessions } from '../gen/drover/admin/v1/users_pb';
import { hub, NO_SECRETS, transport } from '../lib/hub.svelte';

export const sessions = createClient(Sessions, transport);

export const PASSWORD_MIN = 12;

export const ROLES = [
  ['viewer', 'sees devices, readings, alarms and dashboards'],
  ['operator', 'also handles alarms, sends commands and changes setpoints'],
  ['engineer', 'also changes devices, rules, dashboards and firmware'],
  ['administrator', 'also manages users, routes and the cluster'],
] as const;

export interface Rights {
  role: string;
  scope?: string | null;
  deviceKeys?: boolean;
}

export interface Preferences {
  timeZone?: string | null;
  startDashboard?: string | null;
}

export interface User extends Rights, Preferences {
  fullName?: string | null;
  disabled?: boolean;
  provider?: string | null;
}

export interface Provider {
  label?: string;
  issuer: string;
  clientId: string;
  clientSecret?: string;
  groups: (Rights & { group: string })[];
}

export interface Stored<T> {
  name: string;
  etag: string;
  document: T;
}

export const parsed = <T>({ name, etag, document }: Definition): Stored<T> => ({
  name,
  etag,
  document: JSON.parse(document) as T,
});

export const put = (kind: string, { name, etag, document }: Stored<object>) =>
  hub.definitions.putDefinition(
    { kind, name: name.trim(), ifMatch: etag, document: JSON.stringify(document) },
    { headers: NO_SECRETS },
  );

export const seesKeys = ({ role, deviceKeys }: Rights): boolean => role === 'administrator' || Boolean(deviceKeys);

/** An administrator has no scope, and an empty field stands for none. */
export const cleaned = <T extends Rights>(rights: T): T => ({
  ...rights,
  scope: (rights.role !== 'administrator' && rights.scope?.trim()) || undefined,
});
