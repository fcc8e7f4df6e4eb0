TOKEN: canary-$flat
DEBUG: true
