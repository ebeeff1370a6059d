"""Validates the OpenAPI document, and sends each operation valid and invalid requests that schemathesis generates from it.

No answer may have the status 500, and each must fit its schema. The arguments are the hub's URL, its CA and a token with all
permissions. SEED and EFFORT select other and more requests.

This uses schemathesis as a library, because its command waits for the end of each answer, and some streams have none.
"""

import json
import os
import sys

import hypothesis
import requests
import schemathesis
from openapi_spec_validator import validate
from schemathesis.specs.openapi.checks import response_schema_conformance

URL, CA, TOKEN = sys.argv[1:]
SEED, EXAMPLES = int(os.environ.get("SEED", 1)), 15 * int(os.environ.get("EFFORT", 1))
# They would take the only node out of service, or replace the CA that this client trusts.
DESTRUCTIVE = {"DrainNode", "RemoveNode", "RebuildReplica", "FinishCaRotation"}
# They wait for as long as the request says.
PATIENT = {"InvokeMethod"}
DEVICE = "pump"

session = requests.Session()
session.trust_env, session.verify = False, CA
session.headers["authorization"] = f"Bearer {TOKEN}"


def send(case, may_wait):
    """Returns whether the request was accepted."""
    request = case.as_transport_kwargs(base_url=URL)
    # The session has the credential. Without one, no request would reach its method.
    request["headers"] = {name: value for name, value in request["headers"].items() if name.lower() != "authorization"}
    try:
        with session.request(**request, stream=True, timeout=(10, 0.7 if may_wait else 30)) as response:
            if response.ok and not response.headers["content-type"].startswith("application/json"):
                for line in filter(None, response.iter_lines()):
                    assert json.loads(line).get("error", {}).get("status") != 500, (request, line)
                return True
            assert response.status_code != 500, (request, response.text)
            case.validate_response(response, checks=[response_schema_conformance])
            return response.ok
    except (requests.ReadTimeout, requests.ConnectionError) as error:
        if may_wait and "Read timed out" in str(error):
            return True
        raise


def accepted_of(operation, mode, may_wait):
    accepted = []

    @hypothesis.seed(SEED)
    @hypothesis.settings(
        max_examples=EXAMPLES,
        phases=[hypothesis.Phase.generate],
        database=None,
        deadline=None,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    @hypothesis.given(operation.as_strategy(generation_mode=mode))
    def check(case):
        accepted.append(send(case, may_wait))
        # A generated id names no device, so the other fields would not be looked at.
        for fields in (case.body, case.query):
            if isinstance(fields, dict) and "deviceId" in fields:
                fields["deviceId"] = DEVICE
                accepted.append(send(case, may_wait))

    try:
        check()
    except (hypothesis.errors.Unsatisfiable, schemathesis.core.control.SkipTest):
        assert mode == schemathesis.GenerationMode.NEGATIVE, "only a request without fields has no invalid form"
    return sum(accepted)


document = session.get(f"{URL}/api/v1/openapi.json").json()
validate(document)
URL += document.get("servers", [{"url": ""}])[0]["url"].rstrip("/")
create = next(path for path in document["paths"] if path.endswith("/CreateDevice"))
operations = [result.ok() for result in schemathesis.openapi.from_dict(document).get_all_operations()]
total = 0
for operation in operations:
    name = operation.path.rsplit("/", 1)[1]
    if name in DESTRUCTIVE:
        continue
    # An earlier operation may have deleted it.
    assert session.post(URL + create, json={"id": DEVICE}).status_code in (200, 409)
    answers = document["paths"][operation.path]["post"]["responses"]["200"]["content"]
    may_wait = name in PATIENT or "application/json" not in answers
    total += sum(accepted_of(operation, mode, may_wait) for mode in schemathesis.GenerationMode)
    print("tried", operation.label)
assert total > len(operations), f"only {total} requests were accepted"
print("tried all")
