// Light or dark: as the system has it, or fixed by the person. Charts read the colours here, because a canvas knows no CSS.

const system = matchMedia('(prefers-color-scheme: dark)');

class Theme {
  name = $state<'light' | 'dark'>('light');

  constructor() {
    this.#apply();
    system.addEventListener('change', () => this.#apply());
  }

  toggle(): void {
    const next = this.name === 'dark' ? 'light' : 'dark';
    if ((next === 'dark') === system.matches) localStorage.removeItem('theme');
    else localStorage.setItem('theme', next);
    this.#apply();
  }

  #apply(): void {
    const fixed = localStorage.getItem('theme');
    this.name = fixed === 'dark' || fixed === 'light' ? fixed : system.matches ? 'dark' : 'light';
    document.documentElement.dataset.theme = this.name;
  }
}

export const theme = new Theme();

/** A chart asks for many colours each time it is drawn, and asking the browser takes long. */
const known = new Map<string, string>();

/** The value of a token, such as `accent`. Whoever draws with it draws again when the theme changes. */
export function colour(token: string): string {
  const key = `${theme.name} ${token}`,
    value = known.get(key) ?? getComputedStyle(document.documentElement).getPropertyValue(`--${token}`).trim();
  known.set(key, value);
  return value;
}
