self-hosted-runner:
  labels: [ephemeral]
