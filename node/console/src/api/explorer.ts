// Swagger UI, which shows one method and calls it. Its script is served as it was published, so the build does not parse it.
import './explorer.css';

import script from 'swagger-ui-dist/swagger-ui-bundle.js?url';
import 'swagger-ui-dist/swagger-ui.css';

import type { OpenApi } from './document';

interface System {
  React: { createElement: (component: unknown, props: object) => unknown };
}
type Library = (options: object) => void;

let loading: Promise<Library> | undefined;

const library = (): Promise<Library> =>
  (loading ??= new Promise((resolve, reject) => {
    const onload = () => resolve(Reflect.get(window, 'SwaggerUIBundle'));
    const onerror = () => {
      loading = undefined;
      reject(new Error('the form could not be loaded: load the page again'));
    };
    document.head.append(Object.assign(document.createElement('script'), { src: script, onload, onerror }));
  }));

/** The page has its own list, headings and token. Swagger UI's field for the body has no label. */
const plugin = () => ({
  components: {
    OperationTag: ({ children }: { children: unknown }) => children,
    OperationSummary: () => null,
  },
  wrapComponents: {
    TextArea:
      (original: unknown, { React }: System) =>
      (props: object) =>
        React.createElement(original, { ...props, 'aria-label': 'Request body' }),
  },
});

/** Shows the document that `spec` returns. Without `token`, it cannot be called. */
export async function show(domNode: Element, spec: () => OpenApi, token?: () => string): Promise<void> {
  (await library())({
    domNode,
    spec: spec(),
    layout: 'operations',
    plugins: [plugin],
    docExpansion: 'full',
    syntaxHighlight: { activated: false },
    tryItOutEnabled: Boolean(token),
    supportedSubmitMethods: token ? ['post'] : [],
    requestInterceptor(request: { headers: Record<string, string> }) {
      if (token?.()) request.headers.authorization = `Bearer ${token()}`;
      return request;
    },
  });
}
