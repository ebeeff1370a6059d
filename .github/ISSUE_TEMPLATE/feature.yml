name: Feature request
description: Drover cannot do something that you need.
labels: [enhancement]
body:
  - type: textarea
    id: goal
    attributes:
      label: What do you want to do?
      description: Describe the task, and the kind and number of your devices.
    validations:
      required: true
  - type: textarea
    id: workaround
    attributes:
      label: How do you do it today?
  - type: textarea
    id: proposal
    attributes:
      label: Proposal
      description: If another product does this well, name it.
