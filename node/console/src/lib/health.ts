// What the status of the cluster means for people, worst first.
import { MemberState, type ClusterStatus, type NodeStatus, type ShardStatus } from '../gen/drover/admin/v1/cluster_pb';
import { capital, count, counted, list, verb } from './text';

export interface Health {
  answer: string;
  /** What explains the answer, or what is going on besides. */
  detail: string;
  isWell: boolean;
}

/** A replica that lacks more entries is behind. */
const LAG_MAX = 1_000;

const names = (numbers: number[]): string => `${numbers.length === 1 ? 'Node' : 'Nodes'} ${list(numbers.map(String))}`;
export const number = (node: NodeStatus): number => node.member?.number ?? 0;

/** The shards of devices; the meta group has no number. */
export const shardsOf = (status: ClusterStatus): ShardStatus[] =>
  status.shards.filter(({ shard }) => shard !== undefined);

/** The row that stands for a shard's Raft group: it has the load, and moves name it. */
export const firstOf = ({ group, shard }: ShardStatus): number | undefined => group ?? shard;

/** One row for each Raft group, the meta group included. */
const groupsOf = (status: ClusterStatus): ShardStatus[] => status.shards.filter((row) => firstOf(row) === row.shard);

/** The shards of a row's group, such as "0 to 31". */
export function spanOf(row: ShardStatus, all: ShardStatus[]): string {
  const first = firstOf(row),
    last = all.filter((other) => firstOf(other) === first).at(-1)?.shard;
  return first === undefined ? 'meta' : last === first ? String(first) : `${first} to ${last}`;
}
const groupName = (row: ShardStatus, status: ClusterStatus): string => {
  const span = spanOf(row, status.shards);
  return `${span.includes(' ') ? 'shards' : 'shard'} ${span}`;
};

export function health(status: ClusterStatus): Health {
  const silent = status.nodes.filter(({ reachable }) => !reachable).map(number);
  const headless = status.shards.filter(({ leader }) => leader === undefined);
  const broken = groupsOf(status).flatMap((row) =>
    row.replicas
      .filter(({ problem }) => problem)
      .map(({ node, problem }) => `Node ${node}, ${groupName(row, status)}: ${problem}`),
  );
  const problems = [
    ...status.nodes.flatMap((node) => node.problems.map((problem) => `Node ${number(node)}: ${problem}`)),
    ...broken,
  ];
  if (status.restoring)
    return {
      answer: 'The cluster is being restored from a backup.',
      detail: 'It serves no devices until every shard is restored.',
      isWell: false,
    };
  if (headless.length) {
    const which = list([...new Set(headless.map((row) => spanOf(row, status.shards)))], 6);
    const answer = `${headless.length === 1 ? 'Shard' : 'Shards'} ${which} cannot accept writes without a leader.`;
    return {
      answer,
      detail: silent.length
        ? `${names(silent)} ${verb(silent.length, 'is', 'are')} unreachable.`
        : 'An election takes about a second.',
      isWell: false,
    };
  }
  const needed = status.nodes.find(({ reachable, awaitedNode }) => reachable && awaitedNode);
  if (needed)
    return {
      answer: `Do not stop node ${number(needed)} yet.`,
      detail: `It is needed for a majority until node ${needed.awaitedNode} ${silent.includes(needed.awaitedNode ?? 0) ? 'is back' : 'has caught up'}.`,
      isWell: false,
    };
  if (silent.length) {
    const answer = `${names(silent)} ${verb(silent.length, 'is', 'are')} unreachable. Every shard has a leader.`;
    return { answer, detail: tolerance(status), isWell: false };
  }
  if (problems[0])
    return {
      answer: `${capital(problems[0])}.`,
      detail: problems.length > 1 ? `${counted(problems.length - 1, 'more problem')}.` : tolerance(status),
      isWell: false,
    };
  return { answer: `Every shard has a leader. ${tolerance(status)}`, detail: activity(status), isWell: true };
}

/** What may fail without loss: a shard needs a majority of its replicas. */
function tolerance(status: ClusterStatus): string {
  const zones = new Map(status.nodes.map((node) => [number(node), node.member?.zone || `node ${number(node)}`]));
  const isUp = new Map(status.nodes.map((node) => [number(node), node.reachable]));
  const survives = (fails: (node: number) => boolean) =>
    status.shards.every(
      ({ replicas }) =>
        replicas.filter(
          ({ node, problem, lag }) => isUp.get(node) && !problem && Number(lag ?? 0) <= LAG_MAX && !fails(node),
        ).length >
        replicas.length / 2,
    );
  const zonesOf = new Set(zones.values());
  if (status.nodes.length === 1) return 'A single node has no redundancy.';
  if (
    zonesOf.size < status.nodes.length &&
    zonesOf.size > 2 &&
    [...zonesOf].every((zone) => survives((node) => zones.get(node) === zone))
  )
    return 'Any one zone can fail without data loss.';
  if ([...zones.keys()].every((one) => survives((node) => node === one)))
    return 'Any one node can fail without data loss.';
  return 'If one more node fails, some shards cannot accept writes.';
}

/** What the cluster is doing: moves, drains, replicas that are behind. */
function activity(status: ClusterStatus): string {
  const leaving = status.nodes
    .filter(({ state }) => state === MemberState.DRAINED || state === MemberState.REMOVED)
    .map(number);
  const behind = groupsOf(status).flatMap((row) =>
    row.replicas
      .filter(({ lag }) => Number(lag ?? 0) > LAG_MAX)
      .map(({ node, lag }) => `Node ${node} is ${count(lag ?? 0)} entries behind in ${groupName(row, status)}.`),
  );
  const said = [
    status.moves.length &&
      `${counted(status.moves.length, 'replica')} ${verb(status.moves.length, 'is', 'are')} moving to another node.`,
    status.splits.length && 'A group of shards is being split.',
    status.movesPaused && 'Moves are paused.',
    leaving.length && `${names(leaving)} ${verb(leaving.length, 'is', 'are')} draining.`,
    behind[0],
  ];
  return said.filter(Boolean).join(' ');
}
