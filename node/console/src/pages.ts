// The pages, in the order of the navigation. A new page is a row here and a file in pages/.
import type { Component } from 'svelte';

import { session, type Right } from './lib/session.svelte';
// Most visits begin here, so its code is loaded with the shell.
import Overview from './pages/Overview.svelte';

export interface Page {
  name: string;
  path: string;
  /** After G, this letter opens the page. */
  letter: string;
  /** Without this right the page has nothing to show. */
  needs: Right;
  /** It works for a person who is limited to a part of the fleet. Other pages are hidden from them. */
  scoped?: true;
  load: () => Promise<{ default: Component }>;
}

export const GROUPS: Page[][] = [
  [
    {
      name: 'Overview',
      path: '/',
      letter: 'O',
      needs: 'service-read',
      scoped: true,
      load: async () => ({ default: Overview }),
    },
    {
      name: 'Alarms',
      path: '/alarms',
      letter: 'A',
      needs: 'service-read',
      scoped: true,
      load: () => import('./pages/Alarms.svelte'),
    },
    {
      name: 'Devices',
      path: '/devices',
      letter: 'D',
      needs: 'service-read',
      scoped: true,
      load: () => import('./pages/Devices.svelte'),
    },
    {
      name: 'Assets',
      path: '/assets',
      letter: 'I',
      needs: 'service-read',
      scoped: true,
      load: () => import('./pages/Assets.svelte'),
    },
    {
      name: 'Boards',
      path: '/boards',
      letter: 'B',
      needs: 'service-read',
      scoped: true,
      load: () => import('./pages/Boards.svelte'),
    },
  ],
  [
    { name: 'Rules', path: '/rules', letter: 'R', needs: 'service-read', load: () => import('./pages/Rules.svelte') },
    {
      name: 'Notifications',
      path: '/notifications',
      letter: 'N',
      needs: 'cluster-admin',
      load: () => import('./pages/Notifications.svelte'),
    },
    {
      name: 'Commands',
      path: '/commands',
      letter: 'C',
      needs: 'service-read',
      scoped: true,
      load: () => import('./pages/Commands.svelte'),
    },
    { name: 'Jobs', path: '/jobs', letter: 'J', needs: 'service-read', load: () => import('./pages/Jobs.svelte') },
    {
      name: 'Configurations',
      path: '/configurations',
      letter: 'F',
      needs: 'service-read',
      load: () => import('./pages/Configurations.svelte'),
    },
    {
      name: 'Firmware',
      path: '/firmware',
      letter: 'U',
      needs: 'service-read',
      load: () => import('./pages/Firmware.svelte'),
    },
  ],
  [
    {
      name: 'Query',
      path: '/query',
      letter: 'Q',
      needs: 'service-read',
      scoped: true,
      load: () => import('./pages/Query.svelte'),
    },
    { name: 'SQL', path: '/sql', letter: 'Y', needs: 'service-read', load: () => import('./pages/Sql.svelte') },
    {
      name: 'Messages',
      path: '/messages',
      letter: 'M',
      needs: 'service-read',
      scoped: true,
      load: () => import('./pages/Messages.svelte'),
    },
    {
      name: 'Routes',
      path: '/routes',
      letter: 'X',
      needs: 'cluster-admin',
      load: () => import('./pages/Routes.svelte'),
    },
    {
      name: 'Broker',
      path: '/broker',
      letter: 'P',
      needs: 'service-read',
      load: () => import('./pages/Broker.svelte'),
    },
    {
      name: 'Device types',
      path: '/types',
      letter: 'T',
      needs: 'service-read',
      load: () => import('./pages/Types.svelte'),
    },
    {
      name: 'Cluster',
      path: '/cluster',
      letter: 'K',
      needs: 'service-read',
      load: () => import('./pages/Cluster.svelte'),
    },
    {
      name: 'Enrollments',
      path: '/enrollments',
      letter: 'E',
      needs: 'cluster-admin',
      load: () => import('./pages/Enrollments.svelte'),
    },
    { name: 'Users', path: '/users', letter: 'W', needs: 'cluster-admin', load: () => import('./pages/Users.svelte') },
    {
      name: 'Access',
      path: '/access',
      letter: 'S',
      needs: 'cluster-admin',
      load: () => import('./pages/Access.svelte'),
    },
    {
      name: 'API',
      path: '/api',
      letter: 'H',
      needs: 'service-read',
      load: () => import('./pages/Api.svelte'),
    },
    {
      name: 'Versions',
      path: '/versions',
      letter: 'V',
      needs: 'service-read',
      load: () => import('./pages/Versions.svelte'),
    },
    {
      name: 'Deleted',
      path: '/deleted',
      letter: 'Z',
      needs: 'service-read',
      scoped: true,
      load: () => import('./pages/Deleted.svelte'),
    },
    {
      name: 'Audit log',
      path: '/audit',
      letter: 'L',
      needs: 'cluster-admin',
      load: () => import('./pages/Audit.svelte'),
    },
  ],
];

export const PAGES = GROUPS.flat();

/** Whether the person who is signed in can use a page. */
export const isOpenTo = ({ needs, scoped }: Page): boolean => session.may(needs) && Boolean(scoped || !session.scope);

/** The pages that the ribbon moves into the past. The others show what is not in the streams, and say so. */
export const WITH_PAST = ['/', '/alarms', '/devices', '/boards', '/commands', '/query', '/messages', '/audit'];

/** The footer links to it. */
const ACCOUNT: Page = {
  name: 'Account',
  path: '/account',
  letter: '',
  needs: 'service-read',
  scoped: true,
  load: () => import('./pages/Account.svelte'),
};

const loadDevice = () => import('./pages/Device.svelte'),
  loadAddDevice = () => import('./setup/AddDevice.svelte');

/** The page of an address. `/devices/pump` and `/devices?new` belong to Devices, and have files of their own. */
export function pageOf(parts: string[], isAdding: boolean): { page: Page | undefined; load: Page['load'] | undefined } {
  const page = [...PAGES, ACCOUNT].find(({ path }) => path === `/${parts[0] ?? ''}`);
  return {
    page,
    load: parts[0] !== 'devices' ? page?.load : parts.length > 1 ? loadDevice : isAdding ? loadAddDevice : page?.load,
  };
}
