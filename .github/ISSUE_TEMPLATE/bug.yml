name: Bug report
description: Drover does something other than the manual says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        **Do not report a vulnerability here.** Use *Report a vulnerability* on the *Security* tab.
        Remove keys, tokens, passwords and connection strings from everything that you paste.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: Include the commands, and the rule, route or device type that is involved.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `drover --version`.
    validations:
      required: true
  - type: input
    id: deployment
    attributes:
      label: Deployment
      description: The system, how you installed Drover, and the number of nodes.
      placeholder: Debian 12, the package, three nodes
  - type: input
    id: client
    attributes:
      label: Device or client
      description: Its SDK, firmware or browser, with the version, and its protocol.
  - type: textarea
    id: log
    attributes:
      label: Log
      description: The node's log at that time. For a cluster, add the output of `drover cluster status`.
      render: text
