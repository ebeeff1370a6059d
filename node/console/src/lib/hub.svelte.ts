// The hub's public API, by gRPC-web at the node that has served this page.
import type { MessageInitShape } from '@bufbuild/protobuf';
import { Code, ConnectError, createClient, type Interceptor } from '@connectrpc/connect';
import { createGrpcWebTransport } from '@connectrpc/connect-web';

import { Alarms } from '../gen/drover/admin/v1/alarms_pb';
import { Authorities } from '../gen/drover/admin/v1/authorities_pb';
import { Campaigns } from '../gen/drover/admin/v1/campaigns_pb';
import { Cluster } from '../gen/drover/admin/v1/cluster_pb';
import { Commands, type SendCommandsRequestSchema, type SendCommandsResult } from '../gen/drover/admin/v1/commands_pb';
import { Definitions } from '../gen/drover/admin/v1/definitions_pb';
import { Devices, Twins } from '../gen/drover/admin/v1/devices_pb';
import { FirmwareImages } from '../gen/drover/admin/v1/firmware_pb';
import { Configurations, Jobs } from '../gen/drover/admin/v1/jobs_pb';
import { Members } from '../gen/drover/admin/v1/members_pb';
import { Messages } from '../gen/drover/admin/v1/messages_pb';
import { Methods } from '../gen/drover/admin/v1/methods_pb';
import { Modules } from '../gen/drover/admin/v1/modules_pb';
import { Mqtt } from '../gen/drover/admin/v1/mqtt_pb';
import { Past } from '../gen/drover/admin/v1/past_pb';
import { Queries } from '../gen/drover/admin/v1/queries_pb';
import { Readings } from '../gen/drover/admin/v1/readings_pb';
import { Registrations } from '../gen/drover/admin/v1/registrations_pb';
import { Types } from '../gen/drover/admin/v1/types_pb';
import { Views } from '../gen/drover/admin/v1/views_pb';

/** The node that has answered last, and how long that took. */
class Answered {
  node = $state('');
  ms = $state(0);
  /** Since when calls fail because no node answers; 0 if the last one was answered. */
  silentSince = $state(0);
}

export const answered = new Answered();
const ended: (() => void)[] = [];

/** Calls `then` when the hub says that nobody is signed in any more. */
export const onSignedOut = (then: () => void): void => void ended.push(then);

const observe: Interceptor = (next) => async (request) => {
  const begun = performance.now();
  try {
    const response = await next(request);
    answered.node = response.header.get('drover-node') ?? answered.node;
    answered.silentSince = 0;
    if (!request.stream) answered.ms = performance.now() - begun;
    return response;
  } catch (error) {
    const { code } = ConnectError.from(error);
    if (code === Code.Unauthenticated) ended.forEach((then) => then());
    if (isSilent(error) && !request.signal.aborted) answered.silentSince ||= Date.now();
    else if (code !== Code.Canceled) answered.silentSince = 0;
    throw error;
  }
};

const transport = createGrpcWebTransport({ baseUrl: location.origin, interceptors: [observe] });

export const hub = {
  alarms: createClient(Alarms, transport),
  authorities: createClient(Authorities, transport),
  campaigns: createClient(Campaigns, transport),
  cluster: createClient(Cluster, transport),
  commands: createClient(Commands, transport),
  configurations: createClient(Configurations, transport),
  definitions: createClient(Definitions, transport),
  devices: createClient(Devices, transport),
  firmware: createClient(FirmwareImages, transport),
  jobs: createClient(Jobs, transport),
  members: createClient(Members, transport),
  messages: createClient(Messages, transport),
  methods: createClient(Methods, transport),
  modules: createClient(Modules, transport),
  mqtt: createClient(Mqtt, transport),
  past: createClient(Past, transport),
  queries: createClient(Queries, transport),
  readings: createClient(Readings, transport),
  registrations: createClient(Registrations, transport),
  twins: createClient(Twins, transport),
  types: createClient(Types, transport),
  views: createClient(Views, transport),
};

/** Whether no node has answered at all: the browser then reports a failed request, and no status of the hub. */
function isSilent(error: unknown): boolean {
  const { code, cause, metadata } = ConnectError.from(error);
  return cause instanceof TypeError || (code === Code.Unavailable && !metadata.get('grpc-status'));
}

export const codeOf = (error: unknown): Code => ConnectError.from(error).code;

/** What happened, as a sentence. The hub's own texts say what to do. */
export function reason(error: unknown): string {
  if (isSilent(error)) return 'The hub is unreachable. This data may be out of date.';
  const { rawMessage, code } = ConnectError.from(error);
  const text = rawMessage || Code[code] || 'unknown';
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}${/[.!?…]$/.test(text) ? '' : '.'}`;
}

/**
 * Sends many commands in one call and yields the results as they come. The method takes a stream of requests; a browser can send only one,
 * which is enough for a list that is complete.
 */
export async function* sendMany(commands: MessageInitShape<typeof SendCommandsRequestSchema>['commands']): AsyncGenerator<SendCommandsResult> {
  const method = { ...Commands.method.sendCommands, methodKind: 'server_streaming' as const };
  const request = (async function* () {
    yield { commands };
  })();
  const { message } = await transport.stream(method as unknown as typeof Commands.method.sendCommands, undefined, undefined, undefined, request);
  for await (const { results } of message) yield* results;
}
