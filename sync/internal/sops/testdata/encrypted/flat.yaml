TOKEN: ENC[AES256_GCM,data:MAlVX5MgK6Dk2+gV,iv:LsYnR1I2dFQKvrNDoe6SZn6XG1mbXtx6dRQP/hGtVwA=,tag:u+EGR0CQdRKcI1bdaKmqpg==,type:str]
DEBUG: ENC[AES256_GCM,data:0YiLAA==,iv:R4LwZGLrZGVzpapsf7SVyuKLTUCTaR5cHrkhvxmq7rg=,tag:OawEEpUscwSmz+qRoc866g==,type:bool]
sops:
    age:
        - enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBxbUd3dy9RVEZaYlUyRERq
            YVFVSmJRSG1CcWtXUTdJUFpXOWRWNDN0Tm5JCkxtVjJTMnVQUHpaZ0owKzRRekxi
            VVYvSWdtOUpJMFdENkNZY0duVlZjM0UKLS0tIGJHQTg0TDBZeFBRa0RyTXdFRW5R
            WkVMZHIwb0w4WFQ4RW1Ray9RYnZVMTAKGiF5U4oElOPOejEiHpIlAD+e/6g3eje1
            rMWnS5JCado5is9xhcBx4y2ebBqQg7+P7y1bclIpHL1euihttAs89Q==
            -----END AGE ENCRYPTED FILE-----
          recipient: age193vmrhsa2f85eu9jncesvwdxpw9cglu4xpf33vd7fueh39r98axqj990kg
    lastmodified: "2026-12-25T06:08:25Z"
    mac: ENC[AES256_GCM,data:KoMm7QLuWpGQnZdiKNwc3CyEpqht9tfO3H56ryOP7/z6Fz0XTam75pQqLy4fJM5pQEv3t/lJT9i2BlNYvz3/ExUNTNlrUIOfhQGTAnSoQAk/0WDKk/FBCZrl22lZYohWHBIs2bcwOc2in7pZJ2G03n+2KgMw6swVJfU8Ty5xaUU=,iv:Gz1UXdM88MHo22aShgcTqZoV/zLcJiMQv29FNdNYl7U=,tag:bz3kZflYlK+BlTg6+VYCww==,type:str]
    unencrypted_suffix: _unencrypted
    version: 3.13.3
