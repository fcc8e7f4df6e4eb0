# first
password: ENC[AES256_GCM,data:9un8E4AbX+1ezwk=,iv:zE7qup1XYa+NGSo0aBmV4yiyFAgt/Nb5cz9pdmxWLso=,tag:S/5bcIVDMon92uLwey79MQ==,type:str] # inline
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
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBKWWxwWllhUFIxUm9WaGFR
            dkM0TTg4WEJBTVZmcHJRT2t1UzIrUUltN2ljCjAwTGlobEtrRW9BbXcrbURXUHNp
            VXlQUE96aVU4QkZCQnpCY1RGSmNmVG8KLS0tIHZKUzhLYVZhTHYwVTJZZ29qa0Ja
            UitwM3FzZUVYdXgvb01mMzhMSnBQZlUKozt/equ9/gE807fwy0odVLkoRd4qFIem
            rEva3xCXynZFFp3XdL5pc87qPZJBhdX6xhJwdBKjCH4/sbWL6QAdcQ==
            -----END AGE ENCRYPTED FILE-----
          recipient: age193vmrhsa2f85eu9jncesvwdxpw9cglu4xpf33vd7fueh39r98axqj990kg
    encrypted_regex: ^password$
    lastmodified: "2026-12-25T06:08:24Z"
    mac: ENC[AES256_GCM,data:dZy+5aRCNQbPclk1jV2thnmvYPzmbQYq5GyiNPiagZEgKw1n6qq7pCFMoK5WmaQS93JVMZ/llopYsjTqwhQC7iWYWkhlfPyvwTbCQm+UPDIU5MLmJ6y1knKNVEYLm7oOMXP/QNwZSqR0UT92jN/UqZuAdK6EXJMvrvPXaVifajE=,iv:UiM3qKZk0SkHG4Shq/hdsBfTIzR14DcIKN9IUVfTZJo=,tag:ArWzZNrMDdz1gy8aGXq0jA==,type:str]
    version: 3.13.3
---
second: document
sops:
    age:
        - enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IFgyNTUxOSBKWWxwWllhUFIxUm9WaGFR
            dkM0TTg4WEJBTVZmcHJRT2t1UzIrUUltN2ljCjAwTGlobEtrRW9BbXcrbURXUHNp
            VXlQUE96aVU4QkZCQnpCY1RGSmNmVG8KLS0tIHZKUzhLYVZhTHYwVTJZZ29qa0Ja
            UitwM3FzZUVYdXgvb01mMzhMSnBQZlUKozt/equ9/gE807fwy0odVLkoRd4qFIem
            rEva3xCXynZFFp3XdL5pc87qPZJBhdX6xhJwdBKjCH4/sbWL6QAdcQ==
            -----END AGE ENCRYPTED FILE-----
          recipient: age193vmrhsa2f85eu9jncesvwdxpw9cglu4xpf33vd7fueh39r98axqj990kg
    encrypted_regex: ^password$
    lastmodified: "2026-12-25T06:08:24Z"
    mac: ENC[AES256_GCM,data:dZy+5aRCNQbPclk1jV2thnmvYPzmbQYq5GyiNPiagZEgKw1n6qq7pCFMoK5WmaQS93JVMZ/llopYsjTqwhQC7iWYWkhlfPyvwTbCQm+UPDIU5MLmJ6y1knKNVEYLm7oOMXP/QNwZSqR0UT92jN/UqZuAdK6EXJMvrvPXaVifajE=,iv:UiM3qKZk0SkHG4Shq/hdsBfTIzR14DcIKN9IUVfTZJo=,tag:ArWzZNrMDdz1gy8aGXq0jA==,type:str]
    version: 3.13.3
