<!-- An administrator chooses the tile server of all maps. It is stored in the branding. -->
<script lang="ts">
  import { ABSENT } from '../../lib/hub.svelte';
  import { definitions } from '../../lib/rules.svelte';
  import { session } from '../../lib/session.svelte';
  import Act from '../../parts/Act.svelte';
  import Problem from '../../parts/Problem.svelte';
  import { parsed, put } from '../../users/users';

  const OPEN_STREET_MAP = 'https://tile.openstreetmap.org/{z}/{x}/{y}.png',
    EXAMPLE = 'https://tiles.example.com/{z}/{x}/{y}.png';
  const isOther = session.map.tiles !== '' && session.map.tiles !== OPEN_STREET_MAP;
  let choice = $state<'open' | 'other' | 'none'>(isOther ? 'other' : 'open');
  let other = $state(isOther ? { ...session.map } : { tiles: '', attribution: '' });
  let error = $state.raw<unknown>();

  async function save() {
    const tiles = { open: OPEN_STREET_MAP, other: other.tiles.trim(), none: undefined }[choice],
      attribution = choice === 'other' ? other.attribution.trim() : undefined;
    try {
      const [found] = await definitions('branding');
      const stored = found ? parsed<object>(found) : { name: 'console', etag: ABSENT, document: {} };
      await put('branding', { ...stored, document: { ...stored.document, tiles, attribution } });
      // The page's Content Security Policy names the tile server, and only a new page has a new policy.
      location.reload();
    } catch (failure) {
      error = failure;
    }
  }
</script>

<div class="streets" role="group" aria-label="Streets">
  <Problem {error} />
  <div class="row">
    <label class="field"
      >Streets from <select bind:value={choice}>
        <option value="open">OpenStreetMap</option>
        <option value="other">Another tile server</option>
        <option value="none">No streets, only a grid</option>
      </select></label
    >
    {#if choice === 'other'}
      <label class="field wide"
        >Tile URL <input class="mono" bind:value={other.tiles} placeholder={EXAMPLE} spellcheck="false" /></label
      >
      <label class="field wide">Attribution <input bind:value={other.attribution} maxlength="200" /></label>
    {/if}
  </div>
  <p class="mid">
    {#if choice === 'none'}Browsers will contact no tile server.
    {:else}Browsers will contact that server, so it learns the hub's address and the areas that people look at.{/if}
    {#if choice === 'open'}OpenStreetMap is for light use, and not for screens that are always on: see its
      <a href="https://operations.osmfoundation.org/policies/tiles/" target="_blank" rel="noreferrer">usage policy</a>.
    {:else if choice === 'other'}Each signed-in user can read the URL.{/if}
    The choice applies to all maps of this hub.
  </p>
  <p>
    <Act needs="cluster-admin" go off={choice === 'other' && !other.tiles.trim() ? 'Enter a URL.' : ''} press={save}
      >Save and reload</Act
    >
  </p>
</div>

<style>
  .streets {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 6px;
    margin-top: 6px;
    font-size: 12px;
  }
  .row {
    flex-wrap: wrap;
    align-items: end;
  }
  .wide {
    flex: 1 1 240px;
  }
  a {
    text-decoration: underline;
  }
</style>
