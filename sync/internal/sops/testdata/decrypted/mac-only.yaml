# first
password: canary-yaml # inline
nested:
    # inner
    port: 5432
    ratio: 1.5
    enabled: true
    since: 2024-01-02T03:04:05Z
    nothing: null
    empty: ""
    texts:
        - "no"
        - "007"
        - "1e3"
        - 'ü: #'
    pem: |
        one
        two
list:
    # element
    - name: a
      tags: []
    - - 1
      - false
---
second: document
