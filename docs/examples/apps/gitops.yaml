defaults:
  # Stops the services that write data for a moment, so that the copy of a database is consistent.
  backup: {repository: offsite, schedule: "30 2 * * *", keepWithin: 30d}

imageUpdates:
  - {stack: vaultwarden, all: true, automerge: [digest, patch], minAge: 24h}
  - {stack: jellyfin, all: true, automerge: [digest, patch], minAge: 72h}
  - {stack: uptime-kuma, all: true, automerge: [digest, patch], minAge: 72h}
  # These two migrate their databases, so you merge each new version. No rule proposes a major version.
  - {stack: nextcloud, all: true, automerge: [digest], minAge: 72h}
  - {stack: paperless, all: true, automerge: [digest], minAge: 72h}
