// Uploads an image in parts, as `firmware.proto` describes. The hub keeps the parts that it has, so a second attempt resumes the first.
import type { MessageInitShape } from '@bufbuild/protobuf';
import { Code } from '@connectrpc/connect';

import type { CreateFirmwareRequestSchema } from '../gen/drover/admin/v1/firmware_pb';
import { codeOf, hub } from './hub.svelte';
import { SECOND } from './time.svelte';

/** A browser can hash a file only as a whole, in memory. */
export const FILE_BYTES_MAX = 500_000_000;
const PART_BYTES = 1 << 20,
  AT_ONCE = 3,
  SIGNATURE_BYTES = 64;
/** Between attempts that move no byte. Together they outlast the restart of a node. */
const PAUSES = [1, 2, 4, 8, 15].map((pause) => pause * SECOND);
const TRANSIENT = [Code.Unavailable, Code.DeadlineExceeded, Code.Unknown];

const digest = async (data: Blob) => new Uint8Array(await crypto.subtle.digest('SHA-256', await data.arrayBuffer()));
const hex = (bytes: Uint8Array) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');

/** The base64 of a signature's file, which has either its bytes or their base64. */
export async function signatureOf(file: File): Promise<string> {
  const content = file.slice(0, 4 * SIGNATURE_BYTES);
  return file.size === SIGNATURE_BYTES
    ? btoa(String.fromCharCode(...new Uint8Array(await content.arrayBuffer())))
    : (await content.text()).replace(/\s/g, '');
}

/** `stored` gets the number of bytes that the hub has. */
export async function upload(
  file: File,
  fields: MessageInitShape<typeof CreateFirmwareRequestSchema>,
  stored: (bytes: number) => void,
  signal: AbortSignal,
): Promise<void> {
  const part = (index: number) => file.slice(index * PART_BYTES, (index + 1) * PART_BYTES);
  const sha256 = hex(await digest(file)),
    parts: Uint8Array[] = [];
  const image = { ...fields, $typeName: undefined, fileName: file.name, size: BigInt(file.size), sha256 };
  await hub.firmware.createFirmware({ ...image, validateOnly: true }, { signal });
  while (parts.length * PART_BYTES < file.size) parts.push(await digest(part(parts.length)));

  let failures = 0;
  async function attempt() {
    const { missingParts } = await hub.firmware.beginUpload({ sha256, parts }, { signal });
    let bytes = missingParts.reduce((left, index) => left - part(index).size, file.size);
    stored(bytes);
    const send = async () => {
      for (let index = missingParts.shift(); index !== undefined; index = missingParts.shift()) {
        const data = new Uint8Array(await part(index).arrayBuffer());
        await hub.firmware.uploadPart({ sha256, data }, { signal });
        stored((bytes += data.length));
        failures = 0;
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, send)).finally(() => (missingParts.length = 0));
    await hub.firmware.finishUpload({ sha256, parts }, { signal });
    await hub.firmware.createFirmware(image, { signal });
  }
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      const pause = PAUSES[failures++];
      if (!pause || signal.aborted || !TRANSIENT.includes(codeOf(error))) throw error;
      await new Promise((done) => setTimeout(done, pause));
    }
  }
}
