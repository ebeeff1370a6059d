// Drawings, from a file to a definition and back to an image. A drawing is untrusted: it only ever becomes the source of an <img>, in
// which browsers run no script and load nothing. Its URL ends as soon as the image has loaded, so nobody can open it as a page.
import { Code, ConnectError } from '@connectrpc/connect';

import { hub } from '../../lib/hub.svelte';
import { bytes } from '../../lib/text';

const KIND = 'drawing';
/** As the hub counts it. */
const STORED_MAX = 720 * 1024;
/** Before compression. A small file must not unpack into one that stalls the tab. */
const SVG_MAX = 16_000_000;
/** An image that is too large is tried with these lengths of its longer side. */
const SIDES = [4_096, 3_072, 2_048, 1_440];
const SVG = 'image/svg+xml';

type Stored = { svg: string } | { base64: string };

/** Grows with each upload, so that the widgets of this tab load the new image. */
const uploads = $state({ count: 0 });
const invalid = (text: string) => new ConnectError(text, Code.InvalidArgument);
const tooLarge = () =>
  invalid(
    `the drawing is too large: an SVG may have ${bytes(SVG_MAX)}, and ${bytes(STORED_MAX)} when compressed. Simplify it, or export it as PNG`,
  );

async function unpacked(compressed: Blob): Promise<Blob> {
  let size = 0;
  const limited = new TransformStream<Uint8Array, Uint8Array>({
    transform: (chunk, out) => ((size += chunk.length) > SVG_MAX ? out.error(tooLarge()) : out.enqueue(chunk)),
  });
  const content = new Response(
    compressed.stream().pipeThrough(new DecompressionStream('gzip')).pipeThrough(limited),
  ).blob();
  return new Blob(
    [
      await content.catch(() =>
        Promise.reject(size > SVG_MAX ? tooLarge() : invalid('the drawing is damaged: upload it again')),
      ),
    ],
    { type: SVG },
  );
}

/** A drawing lies on white in both themes. So `light-dark()`, which draw.io writes, must choose its light colours. */
async function inLightColours(svg: Blob): Promise<Blob> {
  const text = await svg.text(),
    light = text.replace(/(?<!-)color-scheme:[a-z ]+/g, 'color-scheme: light');
  return light === text ? svg : new Blob([light], { type: SVG });
}

async function imageOf(stored: Stored): Promise<HTMLImageElement> {
  if ('svg' in stored) return decoded(new Blob([stored.svg], { type: SVG }));
  const text = atob(stored.base64),
    content = new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) content[i] = text.charCodeAt(i);
  // Browsers tell the formats of raster images apart by themselves.
  return decoded(
    content[0] === 0x1f ? await unpacked(new Blob([content])) : new Blob([content], { type: 'image/png' }),
  );
}

async function decoded(content: Blob): Promise<HTMLImageElement> {
  const src = URL.createObjectURL(content.type === SVG ? await inLightColours(content) : content);
  const image = Object.assign(new Image(), { src, alt: '', draggable: false });
  try {
    await new Promise((onload, onerror) => Object.assign(image, { onload, onerror }));
    return image;
  } catch {
    throw invalid('the browser cannot show this image: use an SVG, PNG, JPEG or WebP file');
  } finally {
    URL.revokeObjectURL(image.src);
  }
}

/** A caller in an effect loads again after an upload. */
export async function drawing(name: string, signal: AbortSignal): Promise<HTMLImageElement> {
  void uploads.count;
  return imageOf(
    JSON.parse((await hub.definitions.getDefinition({ kind: KIND, name }, { signal })).document) as Stored,
  );
}

function painted(image: HTMLImageElement, width: number, height: number): OffscreenCanvasRenderingContext2D {
  const context = new OffscreenCanvas(Math.ceil(width), Math.ceil(height)).getContext('2d');
  if (!context) throw invalid('this browser cannot scale images');
  context.fillStyle = '#fff';
  context.fillRect(0, 0, context.canvas.width, context.canvas.height);
  context.drawImage(image, 0, 0, width, height);
  return context;
}

/** Whether it is a drawing on white, which can be inverted for the dark theme. A photo cannot. */
export function isOnWhite(image: HTMLImageElement): boolean {
  try {
    const { data } = painted(image, 16, 16).getImageData(0, 0, 16, 16);
    return data.reduce((sum, value, i) => sum + (i % 4 === 3 ? 0 : value), 0) / (16 * 16 * 3) > 200;
  } catch {
    // The pixels of an SVG with HTML in it cannot be read.
    return true;
  }
}

const encoded = (content: Blob) =>
  new Promise<Stored>((resolve, reject) => {
    const reader = new FileReader();
    Object.assign(reader, {
      onerror: reject,
      onload: () => resolve({ base64: String(reader.result).split(',').at(-1) ?? '' }),
    }).readAsDataURL(content);
  });

/** Compresses an SVG, or scales a raster image down, until it fits. */
async function storedOf(file: File): Promise<Stored> {
  if (file.type === SVG) {
    if (file.size > SVG_MAX) throw tooLarge();
    await decoded(file);
    if (file.size <= STORED_MAX / 2) return { svg: await file.text() };
    const compressed = await new Response(file.stream().pipeThrough(new CompressionStream('gzip'))).blob();
    if (compressed.size > STORED_MAX) throw tooLarge();
    return encoded(compressed);
  }
  const image = await decoded(file),
    { naturalWidth: width, naturalHeight: height } = image;
  if (file.size <= STORED_MAX) return encoded(file);
  for (const side of SIDES) {
    const scale = Math.min(1, side / Math.max(width, height)),
      { canvas } = painted(image, width * scale, height * scale);
    // A browser that cannot write WebP writes a PNG.
    for (const type of ['image/webp', 'image/jpeg']) {
      const smaller = await canvas.convertToBlob({ type, quality: 0.8 });
      if (smaller.size <= STORED_MAX) return encoded(smaller);
    }
  }
  throw invalid(`the image does not fit into ${bytes(STORED_MAX)}: make it smaller`);
}

/** `ifMatch` as for any definition. Returns the stored name, which has the key of the person's scope. */
export async function upload(name: string, file: File, ifMatch: string): Promise<string> {
  const stored = await hub.definitions.putDefinition({
    kind: KIND,
    name,
    document: JSON.stringify(await storedOf(file)),
    ifMatch,
  });
  uploads.count++;
  return stored.name;
}
