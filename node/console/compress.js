// Compresses each built file once, so that no node has to do it.
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { brotliCompressSync, constants } from 'node:zlib';

export function compress(folder) {
  for (const entry of readdirSync(folder, { recursive: true, withFileTypes: true })) {
    if (!entry.isFile() || entry.name.endsWith('.br')) continue;
    const path = join(entry.parentPath ?? entry.path, entry.name),
      content = readFileSync(path);
    // The best quality would add seconds to each build, for the manual and for Swagger UI.
    const isBulky = relative(folder, path).startsWith('manual') || content.length > 1_000_000;
    const quality = isBulky ? 5 : constants.BROTLI_MAX_QUALITY;
    const params = { [constants.BROTLI_PARAM_SIZE_HINT]: content.length, [constants.BROTLI_PARAM_QUALITY]: quality };
    writeFileSync(`${path}.br`, brotliCompressSync(content, { params }));
  }
}
