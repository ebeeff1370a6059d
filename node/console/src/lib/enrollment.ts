// Enrollments: their documents, in the form of Azure's records, and how the console says what they mean.
import type { Definition } from '../gen/drover/admin/v1/definitions_pb';

export const [SINGLE, GROUP] = ['enrollment', 'enrollment-group'];

export interface Enrollment {
  attestation: { type: string; symmetricKey?: { primaryKey: string }; x509?: { clientCertificates?: object } };
  provisioningStatus?: string;
  allocationPolicy?: string;
  iotHubs?: string[];
  iotHubHostName?: string;
  reprovisionPolicy?: { updateHubAssignment?: boolean; migrateDeviceData?: boolean };
}

/** What happens to a device that registers again. */
export const AGAIN = {
  'keeps its twin': { updateHubAssignment: true, migrateDeviceData: true },
  'gets a new twin': { updateHubAssignment: true, migrateDeviceData: false },
  'stays at its hub': { updateHubAssignment: false, migrateDeviceData: true },
};

export const read = ({ document }: Definition): Enrollment => JSON.parse(document);
export const isDisabled = (definition: Definition): boolean => read(definition).provisioningStatus === 'disabled';

export function proof(definition: Definition): string {
  const { type, x509 } = read(definition).attestation;
  if (type === 'tpm') return 'a TPM';
  if (definition.kind === SINGLE) return type === 'x509' ? 'a certificate' : 'a key';
  if (type !== 'x509') return 'derived keys';
  return x509?.clientCertificates ? 'a claim certificate' : 'certificates of an authority';
}

export function destination(definition: Definition): string {
  const { allocationPolicy, iotHubs, iotHubHostName } = read(definition);
  return allocationPolicy === 'custom'
    ? 'the hub that a webhook chooses'
    : iotHubs?.join(' or ') || iotHubHostName || 'the default hub';
}

export function again(definition: Definition): keyof typeof AGAIN {
  const policy = read(definition).reprovisionPolicy;
  if (policy?.updateHubAssignment === false) return 'stays at its hub';
  return policy?.migrateDeviceData === false ? 'gets a new twin' : 'keeps its twin';
}

/** The key of one device of a group. */
export async function derivedKey(groupKey: string, registrationId: string): Promise<string> {
  const bytes = Uint8Array.from(atob(groupKey), (character) => character.charCodeAt(0));
  const key = await crypto.subtle.importKey('raw', bytes, { name: 'HMAC', hash: 'SHA-256' }, false, ['sign']);
  return btoa(
    String.fromCharCode(
      ...new Uint8Array(await crypto.subtle.sign('HMAC', key, new TextEncoder().encode(registrationId))),
    ),
  );
}
