// The hub's OpenAPI document, as far as the console reads it.

interface Operation {
  description?: string;
  requestBody?: { content: Record<string, object> };
  responses: Record<string, { content?: Record<string, object> }>;
}

export interface OpenApi {
  paths: Record<string, { get?: Operation; post: Operation }>;
  components: { schemas: Record<string, object> };
}

export interface Method {
  path: string;
  service: string;
  name: string;
  operation: Operation;
  /** It changes nothing. */
  isRead: boolean;
  /** It answers with lines, and may never end. */
  isStream: boolean;
}

export const DOCUMENT = '/api/v1/openapi.json';
const JSON_TYPE = 'application/json';

export async function read(signal: AbortSignal): Promise<OpenApi> {
  const response = await fetch(DOCUMENT, { signal });
  if (!response.ok) throw new Error(`${DOCUMENT} was answered with the status ${response.status}`);
  return response.json();
}

export const methodsOf = ({ paths }: OpenApi): Method[] =>
  Object.entries(paths).map(([path, { get, post }]) => {
    const [service = '', name = ''] = path.split('/').slice(-2);
    const isStream = !post.responses['200']?.content?.[JSON_TYPE];
    return { path, service, name, operation: post, isRead: Boolean(get), isStream };
  });

/** A document with one method and only the schemas that it needs, so that it is shown quickly. */
export function only(whole: OpenApi, { path, operation, isRead }: Method, device: string): OpenApi {
  const post = structuredClone(operation);
  const [part, schemas] = [{ ...whole.components, schemas: {} }, {} as Record<string, object>];
  const collect = (from: unknown): void => {
    for (const [, name = ''] of JSON.stringify(from).matchAll(/"#\/components\/schemas\/([^"]+)"/g)) {
      const schema = whole.components.schemas[name];
      if (schema && !schemas[name]) collect((schemas[name] = schema));
    }
  };
  collect(post.requestBody ?? {});
  // The first schema is that of the request. A change never gets a real device, so that a stray click does no harm.
  const { properties = {} }: { properties?: object } = Object.values(schemas)[0] ?? {};
  const example = 'deviceId' in properties ? { deviceId: isRead ? device : '' } : {};
  Object.assign(post.requestBody?.content[JSON_TYPE] ?? {}, { example });
  collect([post, part]);
  return { ...whole, paths: { [path]: { post } }, components: { ...part, schemas } };
}
