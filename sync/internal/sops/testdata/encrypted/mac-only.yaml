# first
password: ENC[AES256_GCM,data:eUzysIY6wmIUL6Q=,iv:8cnyMhTYhIuGeQLSY0QbA7ppT4Vm2I7H5Tihh0FNNn8=,tag:TISHvzHOWz+Yu1Gxnwv7qA==,type:str] # inline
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
sops:
    age:
        - enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBHdG11eEFqMXJDT0lpRmdk
            ZzZkYkhLM3FmdEdtazRnc3JPMkN1YlpNZjJjClo1S0tGakRpTnl2RTdqRXBnN2R4
            RHRsMWN3SmMxUlZ0ek9zekpHREJSRWcKLS0tIGpLazJNL3MrWVFyNEhld2NpQ1lV
            ZFdkejFNMEdaS2oxVDNjZE5VTFd2OHcK3dV01+zqh8tMOXYNbSsCDGnm9I/+ql+/
            IwHuqgD5T0dOfSZQ1lvr9oDiA6LiRrVeb5JEWU/GzU+/dE2fH8Ib8A==
            -----END AGE ENCRYPTED FILE-----
          recipient: age193vmrhsa2f85eu9jncesvwdxpw9cglu4xpf33vd7fueh39r98axqj990kg
    encrypted_regex: ^password$
    lastmodified: "2026-12-25T06:08:24Z"
    mac: ENC[AES256_GCM,data:k1MKD7qQfPTssxhhuYLx55SlNoYQDGge7oKHgmUgVmyzfPbidPAnsBcLGm4Pe/tmjPhhVmmnCTreDuuBIBe0W6+ft74XpHMgl/XMOFTFS1LPR65pMguF34YxB8BZ7UWjizqW0pu3C0M6WM7mc7b/KY5u1Itie74iVYIlejjMxP4=,iv:d45M8AVu3mlLFdWbeyKHh9KILmJiwsjXk7O8kVAcp14=,tag:JOubtgxJ0SmC3Rr3SVzpxA==,type:str]
    mac_only_encrypted: true
    version: 3.13.3
---
second: document
sops:
    age:
        - enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBHdG11eEFqMXJDT0lpRmdk
            ZzZkYkhLM3FmdEdtazRnc3JPMkN1YlpNZjJjClo1S0tGakRpTnl2RTdqRXBnN2R4
            RHRsMWN3SmMxUlZ0ek9zekpHREJSRWcKLS0tIGpLazJNL3MrWVFyNEhld2NpQ1lV
            ZFdkejFNMEdaS2oxVDNjZE5VTFd2OHcK3dV01+zqh8tMOXYNbSsCDGnm9I/+ql+/
            IwHuqgD5T0dOfSZQ1lvr9oDiA6LiRrVeb5JEWU/GzU+/dE2fH8Ib8A==
            -----END AGE ENCRYPTED FILE-----
          recipient: age193vmrhsa2f85eu9jncesvwdxpw9cglu4xpf33vd7fueh39r98axqj990kg
    encrypted_regex: ^password$
    lastmodified: "2026-12-25T06:08:24Z"
    mac: ENC[AES256_GCM,data:k1MKD7qQfPTssxhhuYLx55SlNoYQDGge7oKHgmUgVmyzfPbidPAnsBcLGm4Pe/tmjPhhVmmnCTreDuuBIBe0W6+ft74XpHMgl/XMOFTFS1LPR65pMguF34YxB8BZ7UWjizqW0pu3C0M6WM7mc7b/KY5u1Itie74iVYIlejjMxP4=,iv:d45M8AVu3mlLFdWbeyKHh9KILmJiwsjXk7O8kVAcp14=,tag:JOubtgxJ0SmC3Rr3SVzpxA==,type:str]
    mac_only_encrypted: true
    version: 3.13.3
