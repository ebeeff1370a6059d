<!-- All commands that the hub remembers, newest first. -->
<script lang="ts">
  import { CommandState, type Command } from '../gen/drover/admin/v1/commands_pb';
  import type { Subject } from '../lib/device.svelte';
  import { hub, reason } from '../lib/hub.svelte';
  import { counted } from '../lib/text';
  import Act from '../parts/Act.svelte';
  import None from '../parts/None.svelte';
  import CommandRow from './CommandRow.svelte';

  let { subject }: { subject: Subject } = $props();
  let said = $state('');
  const isWaiting = ({ state }: Command) => state === CommandState.QUEUED || state === CommandState.LOCKED;
  const waiting = $derived(subject.commands?.filter(isWaiting) ?? []);
  const names = $derived({ deviceId: subject.id, moduleId: subject.module });

  async function act(run: () => Promise<string>) {
    try {
      said = await run();
    } catch (error) {
      said = reason(error);
    }
    subject.changed();
  }
  const cancel = (messageId: string) =>
    act(async () => {
      const { mayHaveBeenDelivered } = await hub.commands.cancelCommand({ ...names, messageId });
      return mayHaveBeenDelivered
        ? 'Cancelled, but it may have been sent. The device may still run it.'
        : 'Cancelled before delivery.';
    });
  const purge = () =>
    act(async () => {
      const { count, mayHaveBeenDelivered } = await hub.commands.purgeCommands(names);
      return `${counted(count, 'command')} cancelled.${mayHaveBeenDelivered ? ` The device may have received ${mayHaveBeenDelivered} of them.` : ''}`;
    });
</script>

<div class="row head">
  <p class="grow mid" role="status">
    {#if said}{said}{:else if waiting.length}{counted(waiting.length, 'command')} pending.{:else}<None
        >None pending.</None
      >{/if}
  </p>
  {#if waiting.length > 1}<Act needs="service-connect" press={purge}>Cancel all {waiting.length}</Act>{/if}
</div>
{#each subject.commands ?? [] as command (command.sequence)}
  {#if isWaiting(command)}
    <CommandRow {command} cause={subject.causes.get(command.messageId)}
      >{#snippet actions()}<Act needs="service-operate" bare press={() => cancel(command.messageId)}>Cancel</Act
        >{/snippet}</CommandRow
    >
  {:else}<CommandRow
      {command}
      cause={subject.causes.get(command.messageId)}
      name={subject.names.get(command.messageId)}
    />{/if}
{:else}<p class="empty">
    <None
      >{subject.isNamedByTopics
        ? 'This device gets no commands. Publish on its topics instead.'
        : 'No recent commands. Press C to send one.'}</None
    >
  </p>{/each}

<style>
  .head {
    min-height: 44px;
  }
</style>
