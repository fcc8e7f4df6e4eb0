#ENC[AES256_GCM,data:dDg9IIhW,iv:EdS2O6eUrz/hzYaBxGeOIcFU+2dH+ckfFjPEw/vWEgA=,tag:HEoaVcnAlxG6R0Z7WClLUg==,type:comment]
password: ENC[AES256_GCM,data:mFXbAUhMyjXzUwM=,iv:iwX0cdcLnN/RwkmhdsYl/LZcSQBefJU5CqjAXJYIr+M=,tag:76AFxqm3eFRV2eplaPFdug==,type:str] #ENC[AES256_GCM,data:5wdC5TAzWA==,iv:usUxnHeFS5qX6PMk9CIkAwoKwGr7UyHm5v38xd0+YbQ=,tag:Re+jNAklAGWTYJ6y5ovG5w==,type:comment]
nested:
    #ENC[AES256_GCM,data:tpLu4eIO,iv:nEXGpZoKCtW18lCz68hCmG8AaCmmpjLmg0s34lcBbAk=,tag:lkXfeR3XpZ97wPwAyJE3mw==,type:comment]
    port: ENC[AES256_GCM,data:DYaSKA==,iv:h9aNDsoc1Pnj6kBWkz4oYY4HcTfC/YLJTS1sBC/4dtE=,tag:7GXaDnWaIWq3gwBbjxB1tw==,type:int]
    ratio: ENC[AES256_GCM,data:OLc/,iv:0lchU67juw1EWNZpG95hGgPJcwAZRLZ34zSkcTGqM3k=,tag:m8sWlVFkWDotQZE4Y5T08w==,type:float]
    enabled: ENC[AES256_GCM,data:zKPKkw==,iv:auvQmH4TQEiUFnYTxboTllvmS/TQyo5V+2YByHcTwPs=,tag:YVotWOQ+P4ib0LlKqBc6rA==,type:bool]
    since: ENC[AES256_GCM,data:pVB+hX2OnvRI9wVZnZguAMGoSaM=,iv:B522Q/6ppoKecg9O6aTPcgvyrZcf4Gl+qRfGXEeu0/o=,tag:4WbHyI250206kOhsTejOCw==,type:time]
    nothing: null
    empty: ""
    texts:
        - ENC[AES256_GCM,data:rxU=,iv:TQUngCuy2gjuhlQ9S256VSW09f7aBQvXQtfTAvuZWc8=,tag:ZjJ9MpAVINv2ctNhEqiKKw==,type:str]
        - ENC[AES256_GCM,data:QCAA,iv:Mh8HD8Hx3dmCf0ImRC250kZeVJpRxBmxHcfDEr18eoA=,tag:qtjTNdYi64tVGZtB/X5OZA==,type:str]
        - ENC[AES256_GCM,data:XyDZ,iv:6HZRbpNk8Uqb8vZdkxnffLnw6CNVAvtRhyxQaCffB/U=,tag:Q7J34gty4l+rzBv8CA3QmA==,type:str]
        - ENC[AES256_GCM,data:QKbjC7I=,iv:1gaoRaYGXjVQ9E9bjBbpICMK9WXiuGF65WewjGBjPlE=,tag:P3/2uEm8JLDyNzfHpPEhXA==,type:str]
    pem: ENC[AES256_GCM,data:e+S5eo6Ge6s=,iv:3arENghlT0z+VK5R3wGxB6SuAHWVH3s2Ik9SialIwfM=,tag:x+Y8A0HZ6QNk+XAB28rPvw==,type:str]
list:
    - ENC[AES256_GCM,data:qXG4AtZrISo=,iv:kwZt7UCpdMgHA25oaihVc2HyZXn0msyarX9ZBNY9kQY=,tag:xxMWhzgTBQqvfPzXn1HFzw==,type:comment]
    - name: ENC[AES256_GCM,data:dQ==,iv:HKxWmluT7JQOHvTkIQvFsA5sJ2s81cKZwQqhfT1cMQk=,tag:RmiJMg4IPsu6pe7FtyJe1A==,type:str]
      tags: []
    - - ENC[AES256_GCM,data:Pg==,iv:kD1E1cjwVWo9tU+v5dAwhOQgp9XiPplixnSATRtVnyY=,tag:0k4H1hQnjOZcusVLT4nCgw==,type:int]
      - ENC[AES256_GCM,data:35QRSyI=,iv:rNKHad+tipr4q1svLSCRSPQEq83YU81dFnpN2QNXNjs=,tag:S+nyW7TxUxh6TBMqRpZnqw==,type:bool]
sops:
    age:
        - enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBtMzY3Y01nWVdQM3VwRGVE
            Umk1QVhxbTVYTm5leDlLNk1RL3pwVUlCc1JVCmNBMWViZHFBUEhrMGJpM242S0xz
            WUQ1RzFpRjcwdkNzaW5PL1BzcjdKVWsKLS0tIG9JZlI3SVFORm1YL2dTU1dPczJ4
            dEtoVTBWVmY5ZDdkckpiWFFmeVRpVWcK0reJr9IJW/JY1ErSgLMgqiKhNKdDS8Ed
            vhBSYiM1ub9v/8d1B78MLRAm7ku6JUJ0BK77PTwc4rTXUqzZCPY9ug==
            -----END AGE ENCRYPTED FILE-----
          recipient: age193vmrhsa2f85eu9jncesvwdxpw9cglu4xpf33vd7fueh39r98axqj990kg
    lastmodified: "2026-12-25T06:08:24Z"
    mac: ENC[AES256_GCM,data:SBDEXbhWpvPRuqpPw7E3wU9FTBTZIUmeVDhwQrTsdgtxPv6miuVii2GKuzwtIxY74BcUjSVEp4SRR5TZAV95eh6zVCYeBe9vkANpAxbKfY6WvWEvDfFzkYcrhTJm28DqhmAakkGkJiuJztzd/8Xo9b0u/980yafQBh9s6SIF8Qc=,iv:YQdwo0Sv90JYTICrPNgsEbe2Kwonx+D/oaBiTnxANe8=,tag:a3lKj76d9s9RQtsSGqqb3w==,type:str]
    unencrypted_suffix: _unencrypted
    version: 3.13.3
---
second: ENC[AES256_GCM,data:dCV9qNTiRgA=,iv:SAGOJkSYyLzGBEolwgMWdp3e6gIYr6B+bOMkuS6QIoo=,tag:zdJ53TLYXDRyibgmqoDqqA==,type:str]
sops:
    age:
        - enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBtMzY3Y01nWVdQM3VwRGVE
            Umk1QVhxbTVYTm5leDlLNk1RL3pwVUlCc1JVCmNBMWViZHFBUEhrMGJpM242S0xz
            WUQ1RzFpRjcwdkNzaW5PL1BzcjdKVWsKLS0tIG9JZlI3SVFORm1YL2dTU1dPczJ4
            dEtoVTBWVmY5ZDdkckpiWFFmeVRpVWcK0reJr9IJW/JY1ErSgLMgqiKhNKdDS8Ed
            vhBSYiM1ub9v/8d1B78MLRAm7ku6JUJ0BK77PTwc4rTXUqzZCPY9ug==
            -----END AGE ENCRYPTED FILE-----
          recipient: age193vmrhsa2f85eu9jncesvwdxpw9cglu4xpf33vd7fueh39r98axqj990kg
    lastmodified: "2026-12-25T06:08:24Z"
    mac: ENC[AES256_GCM,data:SBDEXbhWpvPRuqpPw7E3wU9FTBTZIUmeVDhwQrTsdgtxPv6miuVii2GKuzwtIxY74BcUjSVEp4SRR5TZAV95eh6zVCYeBe9vkANpAxbKfY6WvWEvDfFzkYcrhTJm28DqhmAakkGkJiuJztzd/8Xo9b0u/980yafQBh9s6SIF8Qc=,iv:YQdwo0Sv90JYTICrPNgsEbe2Kwonx+D/oaBiTnxANe8=,tag:a3lKj76d9s9RQtsSGqqb3w==,type:str]
    unencrypted_suffix: _unencrypted
    version: 3.13.3
