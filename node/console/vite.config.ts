import { svelte, vitePreprocess } from '@sveltejs/vite-plugin-svelte';
import { defineConfig } from 'vite';

import { compress } from './compress.js';
import { writeManual } from './manual.js';

// A node serves the files below /console/, so that the addresses of the pages are free. `npm run dev` shows changes at once and
// passes all other requests on to a running hub: DROVER=https://localhost:8443 npm run dev
const target = process.env.DROVER ?? 'https://localhost:8443';
const hub = { target, secure: false, changeOrigin: true, headers: { origin: target } };

export default defineConfig(({ command }) => ({
  plugins: [
    svelte({ preprocess: vitePreprocess() }),
    {
      name: 'manual-and-compression',
      apply: 'build',
      writeBundle({ dir = 'dist' }) {
        writeManual(`${dir}/manual`);
        compress(dir);
      },
    },
  ],
  base: command === 'build' ? '/console/' : '/',
  build: {
    target: 'es2022',
    // Nothing inline: the policy of the page forbids it.
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
  },
  server: { proxy: { '/drover.admin.v1': hub, '/api/v1': hub, '/console/': hub } },
}));
