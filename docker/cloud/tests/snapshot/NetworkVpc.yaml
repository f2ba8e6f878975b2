NetworkVpc7FB7348F:
  DependsOn: [Fixed]
  Properties:
    CidrBlock: 10.80.0.0/20
    EnableDnsHostnames: true
    EnableDnsSupport: true
    InstanceTenancy: default
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
  Type: AWS::EC2::VPC
NetworkVpcFlowLog9B71FB8D:
  DependsOn: [Fixed]
  Properties:
    DeliverLogsPermissionArn:
      Fn::GetAtt: [NetworkVpcFlowLogIAMRole654CF7A1, Arn]
    LogDestinationType: cloud-watch-logs
    LogGroupName: {Ref: NetworkRejectedTrafficA7BA3A24}
    ResourceId: {Ref: NetworkVpc7FB7348F}
    ResourceType: VPC
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc/FlowLog}
    TrafficType: REJECT
  Type: AWS::EC2::FlowLog
NetworkVpcFlowLogIAMRole654CF7A1:
  DependsOn: [Fixed]
  Properties:
    AssumeRolePolicyDocument:
      Statement:
      - Action: sts:AssumeRole
        Effect: Allow
        Principal: {Service: vpc-flow-logs.amazonaws.com}
      Version: '2012-10-17'
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc/FlowLog}
  Type: AWS::IAM::Role
NetworkVpcFlowLogIAMRoleDefaultPolicy65C62FE2:
  DependsOn: [Fixed]
  Properties:
    PolicyDocument:
      Statement:
      - Action: ['logs:CreateLogStream', 'logs:PutLogEvents', 'logs:DescribeLogStreams']
        Effect: Allow
        Resource:
          Fn::GetAtt: [NetworkRejectedTrafficA7BA3A24, Arn]
      Version: '2012-10-17'
    PolicyName: NetworkVpcFlowLogIAMRoleDefaultPolicy65C62FE2
    Roles:
    - {Ref: NetworkVpcFlowLogIAMRole654CF7A1}
  Type: AWS::IAM::Policy
NetworkVpcPrivateSubnet1RouteTable7D7AA3CD:
  DependsOn: [Fixed]
  Properties:
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc/PrivateSubnet1}
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::RouteTable
NetworkVpcPrivateSubnet1RouteTableAssociation327CA62F:
  DependsOn: [Fixed]
  Properties:
    RouteTableId: {Ref: NetworkVpcPrivateSubnet1RouteTable7D7AA3CD}
    SubnetId: {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
  Type: AWS::EC2::SubnetRouteTableAssociation
NetworkVpcPrivateSubnet1Subnet6DD86AE6:
  DependsOn: [Fixed]
  Properties:
    AvailabilityZone:
      Fn::Select:
      - 0
      - {'Fn::GetAZs': ''}
    CidrBlock: 10.80.0.0/22
    MapPublicIpOnLaunch: false
    Tags:
    - {Key: 'aws-cdk:subnet-name', Value: Private}
    - {Key: 'aws-cdk:subnet-type', Value: Isolated}
    - {Key: Name, Value: trandb/Network/Vpc/PrivateSubnet1}
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::Subnet
NetworkVpcPrivateSubnet2RouteTableAssociation89A2F1E8:
  DependsOn: [Fixed]
  Properties:
    RouteTableId: {Ref: NetworkVpcPrivateSubnet2RouteTableC48862D1}
    SubnetId: {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
  Type: AWS::EC2::SubnetRouteTableAssociation
NetworkVpcPrivateSubnet2RouteTableC48862D1:
  DependsOn: [Fixed]
  Properties:
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc/PrivateSubnet2}
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::RouteTable
NetworkVpcPrivateSubnet2Subnet1BDBE877:
  DependsOn: [Fixed]
  Properties:
    AvailabilityZone:
      Fn::Select:
      - 1
      - {'Fn::GetAZs': ''}
    CidrBlock: 10.80.4.0/22
    MapPublicIpOnLaunch: false
    Tags:
    - {Key: 'aws-cdk:subnet-name', Value: Private}
    - {Key: 'aws-cdk:subnet-type', Value: Isolated}
    - {Key: Name, Value: trandb/Network/Vpc/PrivateSubnet2}
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::Subnet
NetworkVpcPrivateSubnet3RouteTable7FC52A8D:
  DependsOn: [Fixed]
  Properties:
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc/PrivateSubnet3}
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::RouteTable
NetworkVpcPrivateSubnet3RouteTableAssociation616B0E34:
  DependsOn: [Fixed]
  Properties:
    RouteTableId: {Ref: NetworkVpcPrivateSubnet3RouteTable7FC52A8D}
    SubnetId: {Ref: NetworkVpcPrivateSubnet3Subnet8ABFAF5C}
  Type: AWS::EC2::SubnetRouteTableAssociation
NetworkVpcPrivateSubnet3Subnet8ABFAF5C:
  DependsOn: [Fixed]
  Properties:
    AvailabilityZone:
      Fn::Select:
      - 2
      - {'Fn::GetAZs': ''}
    CidrBlock: 10.80.8.0/22
    MapPublicIpOnLaunch: false
    Tags:
    - {Key: 'aws-cdk:subnet-name', Value: Private}
    - {Key: 'aws-cdk:subnet-type', Value: Isolated}
    - {Key: Name, Value: trandb/Network/Vpc/PrivateSubnet3}
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::Subnet
NetworkVpcec2C982D600:
  DependsOn: [Fixed]
  Properties:
    PrivateDnsEnabled: true
    SecurityGroupIds:
    - Fn::GetAtt: [NetworkEndpointsF8B8492F, GroupId]
    ServiceName:
      Fn::Join:
      - ''
      - - com.amazonaws.
        - {Ref: 'AWS::Region'}
        - .ec2
    SubnetIds:
    - {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
    - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
    VpcEndpointType: Interface
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::VPCEndpoint
NetworkVpcecrapi5EC3DC2A:
  DependsOn: [Fixed]
  Properties:
    PrivateDnsEnabled: true
    SecurityGroupIds:
    - Fn::GetAtt: [NetworkEndpointsF8B8492F, GroupId]
    ServiceName:
      Fn::Join:
      - ''
      - - com.amazonaws.
        - {Ref: 'AWS::Region'}
        - .ecr.api
    SubnetIds:
    - {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
    - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
    VpcEndpointType: Interface
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::VPCEndpoint
NetworkVpcecrdkr3347D525:
  DependsOn: [Fixed]
  Properties:
    PrivateDnsEnabled: true
    SecurityGroupIds:
    - Fn::GetAtt: [NetworkEndpointsF8B8492F, GroupId]
    ServiceName:
      Fn::Join:
      - ''
      - - com.amazonaws.
        - {Ref: 'AWS::Region'}
        - .ecr.dkr
    SubnetIds:
    - {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
    - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
    VpcEndpointType: Interface
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::VPCEndpoint
NetworkVpcecsE20E91D9:
  DependsOn: [Fixed]
  Properties:
    PrivateDnsEnabled: true
    SecurityGroupIds:
    - Fn::GetAtt: [NetworkEndpointsF8B8492F, GroupId]
    ServiceName:
      Fn::Join:
      - ''
      - - com.amazonaws.
        - {Ref: 'AWS::Region'}
        - .ecs
    SubnetIds:
    - {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
    - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
    VpcEndpointType: Interface
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::VPCEndpoint
NetworkVpcecsagent3D0C7285:
  DependsOn: [Fixed]
  Properties:
    PrivateDnsEnabled: true
    SecurityGroupIds:
    - Fn::GetAtt: [NetworkEndpointsF8B8492F, GroupId]
    ServiceName:
      Fn::Join:
      - ''
      - - com.amazonaws.
        - {Ref: 'AWS::Region'}
        - .ecs-agent
    SubnetIds:
    - {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
    - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
    VpcEndpointType: Interface
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::VPCEndpoint
NetworkVpcecstelemetry40E529DF:
  DependsOn: [Fixed]
  Properties:
    PrivateDnsEnabled: true
    SecurityGroupIds:
    - Fn::GetAtt: [NetworkEndpointsF8B8492F, GroupId]
    ServiceName:
      Fn::Join:
      - ''
      - - com.amazonaws.
        - {Ref: 'AWS::Region'}
        - .ecs-telemetry
    SubnetIds:
    - {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
    - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
    VpcEndpointType: Interface
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::VPCEndpoint
NetworkVpclogs6A3C3398:
  DependsOn: [Fixed]
  Properties:
    PrivateDnsEnabled: true
    SecurityGroupIds:
    - Fn::GetAtt: [NetworkEndpointsF8B8492F, GroupId]
    ServiceName:
      Fn::Join:
      - ''
      - - com.amazonaws.
        - {Ref: 'AWS::Region'}
        - .logs
    SubnetIds:
    - {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
    - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
    VpcEndpointType: Interface
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::VPCEndpoint
NetworkVpcmonitoring79B72F60:
  DependsOn: [Fixed]
  Properties:
    PrivateDnsEnabled: true
    SecurityGroupIds:
    - Fn::GetAtt: [NetworkEndpointsF8B8492F, GroupId]
    ServiceName:
      Fn::Join:
      - ''
      - - com.amazonaws.
        - {Ref: 'AWS::Region'}
        - .monitoring
    SubnetIds:
    - {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
    - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
    VpcEndpointType: Interface
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::VPCEndpoint
NetworkVpcs3950B4C5B:
  DependsOn: [Fixed]
  Properties:
    RouteTableIds:
    - {Ref: NetworkVpcPrivateSubnet1RouteTable7D7AA3CD}
    - {Ref: NetworkVpcPrivateSubnet2RouteTableC48862D1}
    - {Ref: NetworkVpcPrivateSubnet3RouteTable7FC52A8D}
    ServiceName:
      Fn::Join:
      - ''
      - - com.amazonaws.
        - {Ref: 'AWS::Region'}
        - .s3
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
    VpcEndpointType: Gateway
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::VPCEndpoint
NetworkVpcsecretsmanagerCABAD4C6:
  DependsOn: [Fixed]
  Properties:
    PrivateDnsEnabled: true
    SecurityGroupIds:
    - Fn::GetAtt: [NetworkEndpointsF8B8492F, GroupId]
    ServiceName:
      Fn::Join:
      - ''
      - - com.amazonaws.
        - {Ref: 'AWS::Region'}
        - .secretsmanager
    SubnetIds:
    - {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
    - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
    VpcEndpointType: Interface
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::VPCEndpoint
NetworkVpcssm0C8B68EE:
  DependsOn: [Fixed]
  Properties:
    PrivateDnsEnabled: true
    SecurityGroupIds:
    - Fn::GetAtt: [NetworkEndpointsF8B8492F, GroupId]
    ServiceName:
      Fn::Join:
      - ''
      - - com.amazonaws.
        - {Ref: 'AWS::Region'}
        - .ssm
    SubnetIds:
    - {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
    - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
    VpcEndpointType: Interface
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::VPCEndpoint
NetworkVpcssmmessages20D9FC5A:
  DependsOn: [Fixed]
  Properties:
    PrivateDnsEnabled: true
    SecurityGroupIds:
    - Fn::GetAtt: [NetworkEndpointsF8B8492F, GroupId]
    ServiceName:
      Fn::Join:
      - ''
      - - com.amazonaws.
        - {Ref: 'AWS::Region'}
        - .ssmmessages
    SubnetIds:
    - {Ref: NetworkVpcPrivateSubnet1Subnet6DD86AE6}
    - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
    Tags:
    - {Key: Name, Value: trandb/Network/Vpc}
    VpcEndpointType: Interface
    VpcId: {Ref: NetworkVpc7FB7348F}
  Type: AWS::EC2::VPCEndpoint
