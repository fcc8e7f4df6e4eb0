container: {builds: [{env: {NPM_TOKEN: abcdef, VERSION: "1"}}]}
want:
  - "web.builds: web sets NPM_TOKEN in build.args to a value that looks like a secret."
